/* Encodes entity keys, like key_bytes in values/keys.py. */

#pragma once

#include "values.h"

typedef struct {
    char few[256], *bytes;
    size_t size, room;
} Buffer;

/* Makes room for so many bytes more, and returns where they begin. */
static char *more(Buffer *buffer, size_t size) {
    size_t needed = buffer->size + size;
    if (needed > buffer->room) {
        char *larger = PyMem_Malloc(2 * needed);
        if (!larger) return (char *)PyErr_NoMemory();
        memcpy(larger, buffer->bytes, buffer->size);
        if (buffer->bytes != buffer->few) PyMem_Free(buffer->bytes);
        buffer->bytes = larger;
        buffer->room = 2 * needed;
    }
    char *start = buffer->bytes + buffer->size;
    buffer->size = needed;
    return start;
}

static void write_big(char *place, uint64_t number, int size) {
    while (size--) {
        place[size] = (char)number;
        number >>= 8;
    }
}

static int add_part(Buffer *key, PyObject *value) {
    char *place;
    if (PyUnicode_Check(value)) {
        Py_ssize_t length;
        const char *text = PyUnicode_AsUTF8AndSize(value, &length);
        if (!text || !(place = more(key, (size_t)length + 5))) return -1;
        *place = 's';
        write_big(place + 1, (uint64_t)length, 4);
        memcpy(place + 5, text, (size_t)length);
    } else if (PyBool_Check(value)) {
        if (!(place = more(key, 2))) return -1;
        place[0] = 'b';
        place[1] = value == Py_True;
    } else {
        PyObject *whole = PyNumber_Long(value);
        long long number = whole ? PyLong_AsLongLong(whole) : -1;
        Py_XDECREF(whole);
        if ((number == -1 && PyErr_Occurred()) || !(place = more(key, 9))) return -1;
        *place = 'i';
        write_big(place + 1, (uint64_t)number + ((uint64_t)1 << 63), 8);
    }
    return 0;
}

/* Returns the key in these columns of a row, or None if one of them is null. */
static PyObject *row_key(PyObject *columns, PyObject *row) {
    PyObject *found = NULL;
    Buffer buffer = {.size = 0, .room = sizeof buffer.few};
    buffer.bytes = buffer.few;
    int failed = 0, is_null = 0;
    for (Py_ssize_t i = 0; i < PyTuple_Size(columns) && !failed && !is_null; i++) {
        PyObject *value = PyObject_GetItem(row, PyTuple_GetItem(columns, i));
        is_null = value == Py_None;
        failed = !value || (!is_null && add_part(&buffer, value));
        Py_XDECREF(value);
    }
    if (is_null) found = Py_NewRef(Py_None);
    else if (!failed) found = PyBytes_FromStringAndSize(buffer.bytes, (Py_ssize_t)buffer.size);
    if (buffer.bytes != buffer.few) PyMem_Free(buffer.bytes);
    return found;
}

FUNCTION(key) {
    PyObject *columns, *row;
    return PyArg_ParseTuple(arguments, "O!O", &PyTuple_Type, &columns, &row) ? row_key(columns, row) : NULL;
}
