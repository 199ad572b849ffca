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

static int encode_value(PyObject *encoder, Value *value) {
    PyObject *text = to_object(*value), *code = text ? PyObject_CallFunctionObjArgs(encoder, text, NULL) : NULL;
    *value = (Value){.number = code && code != Py_None ? PyFloat_AsDouble(code) : NAN, .type = IS_FLOAT};
    Py_XDECREF(text), Py_XDECREF(code);
    return PyErr_Occurred() != NULL;
}

/* Writes the outputs with these indexes to a float32 matrix. If there are encoders, each column has
 * one or None. An encoder turns a text, or None, into a number or None. */
FUNCTION(block_matrix) {
    const uint8_t *data;
    const int64_t *columns;
    Py_ssize_t size, width, column_bytes;
    PyObject *objects, *encoders = NULL;
    Py_buffer matrix;
    if (!PyArg_ParseTuple(arguments, "y#Ony#w*|O!", &data, &size, &objects, &width, &columns, &column_bytes, &matrix,
                          &PyTuple_Type, &encoders))
        return NULL;
    Py_ssize_t count = column_bytes / 8, rows = width > 0 ? size / PACKED_BYTES / width : 0;
    int failed = matrix.len != rows * count * (Py_ssize_t)sizeof(float);
    for (Py_ssize_t i = 0; i < count; i++) failed |= columns[i] < 0 || columns[i] >= width;
    Py_ssize_t encoder_count = encoders ? PyTuple_Size(encoders) : 0;
    float *out = matrix.buf;
    for (; !failed && rows--; data += width * PACKED_BYTES)
        for (Py_ssize_t i = 0; !failed && i < count; i++) {
            Value value;
            if ((failed = unpack_value(data + columns[i] * PACKED_BYTES, objects, &value))) break;
            if (i < encoder_count && ITEM(encoders, i) != Py_None) failed = encode_value(ITEM(encoders, i), &value);
            else if (value.type == IS_OBJECT) value.number = PyFloat_AsDouble(value.object), failed = PyErr_Occurred() != NULL;
            *out++ = value.type == IS_NONE ? NAN : to_float32(value.type < IS_FLOAT ? (double)value.whole : value.number);
        }
    PyBuffer_Release(&matrix);
    return failed ? fail("the matrix does not fit the block"), NULL : Py_NewRef(Py_None);
}
