/* The C version of PythonReader in algebra/bytes.py, which documents the methods. */

#pragma once

#include "bytes.h"

typedef struct {
    PyObject_HEAD
    PyObject *data;
    const uint8_t *bytes;
    Py_ssize_t size, offset;
} Reader;

#define LONG_SIZE_TAG 255
#define READER_METHOD(name) static PyObject *reader_##name(Reader *self, PyObject *Py_UNUSED(none))

static void *raise_damaged(void) {
    PyErr_Clear();
    PyObject *module = PyImport_ImportModule("tondo.features.algebra.bytes");
    PyObject *error = module ? PyObject_CallMethod(module, "damaged_partial_error", NULL) : NULL;
    if (error) PyErr_SetObject((PyObject *)Py_TYPE(error), error);
    Py_XDECREF(error);
    Py_XDECREF(module);
    return NULL;
}

/* Returns the next `size` bytes, or NULL with an exception. */
static const uint8_t *consume(Reader *self, Py_ssize_t size) {
    if (size < 0 || size > self->size - self->offset) return raise_damaged();
    self->offset += size;
    return self->bytes + self->offset - size;
}

/* Decodes one to eight bytes of two's complement. */
static int64_t to_int64(const uint8_t *bytes, Py_ssize_t size) {
    uint64_t number = bytes[size - 1] >> 7 ? UINT64_MAX : 0;
    while (size--) number = number << 8 | bytes[size];
    return (int64_t)number;
}

/* Hexadecimal text is the fastest way to a large integer in the limited API. */
static PyObject *to_large_int(const uint8_t *bytes, Py_ssize_t size) {
    char *text = PyMem_Malloc(2 * size + 1), *at = text;
    if (!text) return PyErr_NoMemory();
    uint8_t sign = bytes[size - 1] >> 7 ? 0xFF : 0;
    while (size--) {
        *at++ = "0123456789abcdef"[(bytes[size] ^ sign) >> 4];
        *at++ = "0123456789abcdef"[(bytes[size] ^ sign) & 15];
    }
    *at = 0;
    PyObject *number = PyLong_FromString(text, NULL, 16);
    PyMem_Free(text);
    if (!number || !sign) return number;
    PyObject *negative = PyNumber_Invert(number);
    Py_DECREF(number);
    return negative;
}

/* Returns a negative number for damaged data, which `consume` and `read_list` then reject. */
static Py_ssize_t read_length(Reader *self) {
    const uint8_t *tag = consume(self, 1), *bytes;
    if (!tag) return -1;
    int size = *tag - SIZE_TAG_BASE;
    if (size < 0) return *tag - INLINE_BIAS;
    return size && size <= 4 && (bytes = consume(self, size)) ? to_int64(bytes, size) : -1;
}

static PyObject *read_list(Reader *self, Py_ssize_t size, PyObject *(*read)(Reader *, PyObject *)) {
    if (size < 0 || size > self->size) return raise_damaged();
    if (Py_EnterRecursiveCall(" while decoding a list")) return NULL;
    PyObject *list = PyList_New(size);
    for (Py_ssize_t i = 0; list && i < size; i++) {
        PyObject *item = read(self, NULL);
        if (!item || PyList_SetItem(list, i, item)) Py_CLEAR(list);
    }
    Py_LeaveRecursiveCall();
    return list;
}

READER_METHOD(integer) {
    const uint8_t *tag = consume(self, 1);
    if (!tag) return NULL;
    if (*tag < SIZE_TAG_BASE) return PyLong_FromLong(*tag - INLINE_BIAS);
    Py_ssize_t size = *tag < LONG_SIZE_TAG ? *tag - SIZE_TAG_BASE : read_length(self);
    const uint8_t *bytes = size ? consume(self, size) : raise_damaged();
    if (!bytes) return NULL;
    return size <= 8 ? PyLong_FromLongLong(to_int64(bytes, size)) : to_large_int(bytes, size);
}

READER_METHOD(time) {
    const uint8_t *bytes = consume(self, 8);
    return bytes ? PyLong_FromLongLong(to_int64(bytes, 8)) : NULL;
}

READER_METHOD(raw) {
    Py_ssize_t size = read_length(self);
    const uint8_t *bytes = consume(self, size);
    return bytes ? PyBytes_FromStringAndSize((const char *)bytes, size) : NULL;
}

static PyObject *read_string(Reader *self) {
    Py_ssize_t size = read_length(self);
    const uint8_t *bytes = consume(self, size);
    PyObject *text = bytes ? PyUnicode_DecodeUTF8((const char *)bytes, size, NULL) : NULL;
    return !text && PyErr_ExceptionMatches(PyExc_UnicodeDecodeError) ? raise_damaged() : text;
}

static PyObject *read_double(Reader *self) {
    const uint8_t *bytes = consume(self, 8);
    if (!bytes) return NULL;
    union { int64_t bits; double number; } value = {to_int64(bytes, 8)};
    return PyFloat_FromDouble(value.number);
}

READER_METHOD(value) {
    const uint8_t *tag = consume(self, 1);
    switch (tag ? *tag : 0) {
    case 'n': return Py_NewRef(Py_None);
    case 'T': return Py_NewRef(Py_True);
    case 'F': return Py_NewRef(Py_False);
    case 'i': return reader_integer(self, NULL);
    case 'f': return read_double(self);
    case 's': return read_string(self);
    case 'b': return reader_raw(self, NULL);
    case 'l': return read_list(self, read_length(self), reader_value);
    default: return raise_damaged();
    }
}

/* Reads timestamps followed by tagged values. */
static PyObject *read_tuple(Reader *self, Py_ssize_t times, Py_ssize_t values) {
    if (times < 0 || times > self->size) return raise_damaged();
    PyObject *tuple = PyTuple_New(times + values);
    for (Py_ssize_t i = 0; tuple && i < times + values; i++) {
        PyObject *item = i < times ? reader_time(self, NULL) : reader_value(self, NULL);
        if (!item || PyTuple_SetItem(tuple, i, item)) Py_CLEAR(tuple);
    }
    return tuple;
}

READER_METHOD(times) { return read_tuple(self, 2, 0); }

READER_METHOD(event_entry) { return read_tuple(self, 2, 2); }

static PyObject *reader_timestamps(Reader *self, PyObject *count) {
    return read_tuple(self, PyLong_AsSsize_t(count), 0);
}

static PyObject *reader_integers(Reader *self, PyObject *count) {
    return read_list(self, PyLong_AsSsize_t(count), reader_integer);
}

static PyObject *reader_value_counts(Reader *self, PyObject *argument) {
    Py_ssize_t size = PyLong_AsSsize_t(argument);
    PyObject *counts = size < 0 ? raise_damaged() : PyDict_New();
    while (counts && size--) {
        PyObject *value = reader_value(self, NULL);
        PyObject *count = value ? reader_integer(self, NULL) : NULL;
        if (!count || PyDict_SetItem(counts, value, count)) Py_CLEAR(counts);
        Py_XDECREF(value);
        Py_XDECREF(count);
    }
    return counts;
}

static PyObject *reader_peek(Reader *self, PyObject *argument) {
    Py_ssize_t size = PyLong_AsSsize_t(argument), rest = self->size - self->offset;
    if (size < 0) return raise_damaged();
    return PyBytes_FromStringAndSize((const char *)self->bytes + self->offset, Py_MIN(size, rest));
}

static PyObject *reader_skip_if_next(Reader *self, PyObject *data) {
    char *bytes;
    Py_ssize_t size;
    if (PyBytes_AsStringAndSize(data, &bytes, &size)) return NULL;
    if (size > self->size - self->offset || memcmp(self->bytes + self->offset, bytes, size))
        return Py_NewRef(Py_False);
    self->offset += size;
    return Py_NewRef(Py_True);
}

static PyObject *reader_offset(Reader *self, void *Py_UNUSED(closure)) {
    return PyLong_FromSsize_t(self->offset);
}

static PyObject *reader_new(PyTypeObject *type, PyObject *arguments, PyObject *keywords) {
    static char *names[] = {"data", "offset", NULL};
    PyObject *data;
    Py_ssize_t offset = 0;
    if (!PyArg_ParseTupleAndKeywords(arguments, keywords, "O|n", names, &data, &offset)) return NULL;
    Reader *self = (Reader *)PyType_GenericAlloc(type, 0);
    if (!self || !(self->data = PyBytes_FromObject(data))) {
        Py_XDECREF((PyObject *)self);
        return NULL;
    }
    self->bytes = (const uint8_t *)PyBytes_AsString(self->data);
    self->size = PyBytes_Size(self->data);
    /* With an offset outside the data, the first read fails. */
    self->offset = offset < 0 || offset > self->size ? self->size : offset;
    return (PyObject *)self;
}

static void reader_free(Reader *self) {
    PyObject *type = (PyObject *)Py_TYPE((PyObject *)self);
    Py_XDECREF(self->data);
    PyObject_Free(self);
    Py_DECREF(type);
}

#define READER_ENTRY(name, flags) {#name, (PyCFunction)reader_##name, flags, NULL}

static PyMethodDef reader_methods[] = {
    READER_ENTRY(integer, METH_NOARGS),     READER_ENTRY(integers, METH_O),
    READER_ENTRY(time, METH_NOARGS),        READER_ENTRY(times, METH_NOARGS),
    READER_ENTRY(timestamps, METH_O),       READER_ENTRY(raw, METH_NOARGS),
    READER_ENTRY(value, METH_NOARGS),       READER_ENTRY(value_counts, METH_O),
    READER_ENTRY(event_entry, METH_NOARGS), READER_ENTRY(peek, METH_O),
    READER_ENTRY(skip_if_next, METH_O),     {NULL, NULL, 0, NULL},
};

static PyGetSetDef reader_properties[] = {{"offset", (getter)reader_offset, NULL, NULL, NULL}, {0}};

static PyType_Slot reader_slots[] = {
    {Py_tp_new, reader_new},         {Py_tp_dealloc, reader_free},
    {Py_tp_methods, reader_methods}, {Py_tp_getset, reader_properties},
    {0, NULL},
};

static PyType_Spec reader_spec = {"tondo.features.native.Reader", sizeof(Reader), 0,
                                  Py_TPFLAGS_DEFAULT, reader_slots};
