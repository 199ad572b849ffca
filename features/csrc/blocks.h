/* Writes and reads the blocks that online/blocks.py describes. */

#pragma once

#include "values.h"

#define PACKED_BYTES 9

static int pack_value(Value value, uint8_t *out, PyObject *objects) {
    int64_t bits = value.type == IS_OBJECT ? PyList_Size(objects) : value.whole;
    *out = value.type | value.state << 4;
    memcpy(out + 1, &bits, 8);
    return value.type == IS_OBJECT ? PyList_Append(objects, value.object) : 0;
}

/* The result borrows its object. */
static int unpack_value(const uint8_t *in, PyObject *objects, Value *value) {
    value->type = *in & 15, value->state = *in >> 4;
    memcpy(&value->whole, in + 1, 8);
    return value->type == IS_OBJECT && !(value->object = PyList_GetItem(objects, value->whole)) ? -1 : 0;
}

static float to_float32(double number) { return number > FLT_MAX ? FLT_MAX : number < -FLT_MAX ? -FLT_MAX : (float)number; }

/* Returns all values as one list. */
FUNCTION(block_values) {
    const uint8_t *data;
    Py_ssize_t size;
    PyObject *objects;
    if (!PyArg_ParseTuple(arguments, "y#O", &data, &size, &objects)) return NULL;
    PyObject *values = PyList_New(size / PACKED_BYTES);
    for (Py_ssize_t i = 0; values && i < size / PACKED_BYTES; i++) {
        Value value;
        PyObject *object = unpack_value(data + i * PACKED_BYTES, objects, &value) ? NULL : to_object(value);
        if (!object || PyList_SetItem(values, i, object)) Py_CLEAR(values);
    }
    return values;
}

/* Returns some rows' data with a list of only their own objects. */
FUNCTION(block_part) {
    const uint8_t *data;
    Py_ssize_t size;
    PyObject *objects;
    if (!PyArg_ParseTuple(arguments, "y#O", &data, &size, &objects)) return NULL;
    size -= size % PACKED_BYTES;
    PyObject *part = PyBytes_FromStringAndSize(NULL, size), *own = PyList_New(0);
    for (Py_ssize_t at = 0; part && own && at < size; at += PACKED_BYTES) {
        Value value;
        if (unpack_value(data + at, objects, &value) || pack_value(value, (uint8_t *)PyBytes_AsString(part) + at, own)) Py_CLEAR(own);
    }
    return Py_BuildValue("NN", part, own);
}

/* A BlockColumn of online/blocks.py. */
typedef struct {
    Py_ssize_t output, length;
    int is_count;
    PyObject *codes, *unknown;
} Column;

static int encode_object(PyObject *object, const Column *column, float *out) {
    if (!object) return -1;
    if (object == Py_None) return *out = NAN, 0;
    if (column->codes != Py_None && !(object = PyDict_GetItem(column->codes, object))) object = column->unknown;
    double number = PyLong_CheckExact(object) ? PyLong_AsDouble(object) : PyFloat_AsDouble(object);
    return *out = to_float32(number), number == -1.0 && PyErr_Occurred();
}

static int encode_value(Value value, const Column *column, float *out) {
    Py_ssize_t filled = 0;
    if (value.type != IS_OBJECT) {
        if (value.type != IS_NONE) out[filled++] = to_float32(value.type < IS_FLOAT ? (double)value.whole : value.number);
    } else if (PyList_Check(value.object) || PyTuple_Check(value.object)) {
        Py_ssize_t count = Py_SIZE(value.object);
        PyObject *(*item)(PyObject *, Py_ssize_t) = PyList_Check(value.object) ? PyList_GetItem : PyTuple_GetItem;
        if (column->is_count) out[filled++] = (float)count;
        else if (count > column->length) return -1;
        else
            for (; filled < count; filled++)
                if (encode_object(item(value.object, filled), column, out + filled)) return -1;
    } else if (encode_object(value.object, column, out + filled++)) {
        return -1;
    }
    while (filled < column->length) out[filled++] = NAN;
    return 0;
}

/* Writes a tuple of BlockColumn to a float32 matrix. Returns False if a list is too long. */
FUNCTION(block_matrix) {
    const uint8_t *data;
    Py_ssize_t size, width;
    PyObject *objects, *columns;
    Py_buffer matrix;
    if (!PyArg_ParseTuple(arguments, "y#OnO!w*", &data, &size, &objects, &width, &PyTuple_Type, &columns, &matrix)) return NULL;
    Py_ssize_t rows = width > 0 ? size / PACKED_BYTES / width : 0, start = 0;
    Py_ssize_t inputs = rows ? matrix.len / (Py_ssize_t)sizeof(float) / rows : 0;
    int failed = 0;
    for (Py_ssize_t i = 0; rows && !failed && i < PyTuple_Size(columns); i++) {
        PyObject *given = ITEM(columns, i);
        Column column = {INT_ITEM(given, 0), INT_ITEM(given, 1), ITEM(given, 2) == Py_True, ITEM(given, 3), ITEM(given, 4)};
        if (!column.unknown || column.output < 0 || column.output >= width || column.length < 1 || column.length > inputs - start)
            failed = fail("the matrix does not fit the block");
        for (Py_ssize_t row = 0; !failed && row < rows; row++) {
            Value value;
            failed = unpack_value(data + (row * width + column.output) * PACKED_BYTES, objects, &value) ||
                     encode_value(value, &column, (float *)matrix.buf + row * inputs + start);
        }
        start += failed ? 0 : column.length;
    }
    PyBuffer_Release(&matrix);
    return PyErr_Occurred() ? NULL : PyBool_FromLong(!failed);
}
