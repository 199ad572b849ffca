/* Validates parsed requests, like RequestShape.rows in serving/inputs/plan.py. It accepts only the
 * usual forms, and leaves the others and all error messages to Python. */

#pragma once

#include "values.h"

enum { FIELD_NAME, FIELD_PLAIN_TYPE, FIELD_KINDS, FIELD_CONVERT, FIELD_IS_OPTIONAL };

static PyObject *checked_value(PyObject *field, PyObject *value) {
    PyObject *type = (PyObject *)Py_TYPE(value);
    int overflow = 0;
    if (PyLong_CheckExact(value)) PyLong_AsLongLongAndOverflow(value, &overflow);
    if (value == Py_None || (type == ITEM(field, FIELD_PLAIN_TYPE) && !overflow)) return Py_NewRef(value);
    if (PySet_Contains(ITEM(field, FIELD_KINDS), type) != 1) return NULL;
    return PyObject_CallFunctionObjArgs(ITEM(field, FIELD_CONVERT), value, NULL);
}

/* Returns how many of the checked keys with these names the request repeats with the same value. */
static Py_ssize_t count_repeated(PyObject *row, PyObject *shared, PyObject *request) {
    Py_ssize_t count = 0;
    for (Py_ssize_t i = 0; request && PyDict_CheckExact(request) && i < PyTuple_Size(shared); i++) {
        PyObject *key = PyDict_GetItem(row, ITEM(shared, i)), *field = PyDict_GetItem(request, ITEM(shared, i));
        int is_plain = key && field && (PyUnicode_CheckExact(key) || PyLong_CheckExact(key)) && Py_TYPE(key) == Py_TYPE(field);
        count += is_plain && PyObject_RichCompareBool(key, field, Py_EQ) == 1;
    }
    return count;
}

/* `section` is NULL if the row has none. It may have `repeated` entries besides the fields. */
static int add_fields(PyObject *row, PyObject *fields, PyObject *section, Py_ssize_t repeated) {
    if (section && !PyDict_CheckExact(section)) return -1;
    Py_ssize_t unknown_count = section ? PyDict_Size(section) - repeated : 0;
    for (Py_ssize_t i = 0, count = PyTuple_Size(fields); i < count; i++) {
        PyObject *field = ITEM(fields, i), *name = ITEM(field, FIELD_NAME);
        PyObject *given = section ? Py_XNewRef(PyDict_GetItemWithError(section, name)) : NULL;
        PyObject *value = given ? checked_value(field, given) : ITEM(field, FIELD_IS_OPTIONAL) == Py_True ? Py_NewRef(Py_None) : NULL;
        int failed = !value || PyDict_SetItem(row, name, value);
        unknown_count -= given != NULL;
        Py_XDECREF(given), Py_XDECREF(value);
        if (failed) return -1;
    }
    return unknown_count != 0;
}

/* `given` is a JSON object with `other_keys` besides its sections, or a Row if `is_parsed`. */
static PyObject *checked_row(PyObject *keys, PyObject *fields, PyObject *shared, PyObject *given, int is_parsed, int other_keys) {
    if (!given || !(is_parsed ? PyTuple_Size(given) == 2 : PyDict_CheckExact(given))) return NULL;
    PyObject *entities = Py_XNewRef(is_parsed ? ITEM(given, 0) : PyDict_GetItemWithError(given, names[NAME_entities]));
    PyObject *request = Py_XNewRef(is_parsed ? ITEM(given, 1) : PyDict_GetItemWithError(given, names[NAME_request]));
    PyObject *row = is_parsed || PyDict_Size(given) == other_keys + !!entities + !!request ? PyDict_New() : NULL;
    if (row && (add_fields(row, keys, entities, 0) || add_fields(row, fields, request, count_repeated(row, shared, request)))) Py_CLEAR(row);
    Py_XDECREF(entities), Py_XDECREF(request);
    return row;
}

/* Returns the rows of a JSON body, whose "at" is not checked, or of a tuple of Row. Or else None. */
FUNCTION(request_rows) {
    PyObject *keys, *fields, *shared, *body;
    Py_ssize_t max_rows, count = 0;
    if (!PyArg_ParseTuple(arguments, "(O!O!O!n)O", &PyTuple_Type, &keys, &PyTuple_Type, &fields, &PyTuple_Type, &shared, &max_rows, &body))
        return NULL;
    int is_parsed = PyTuple_CheckExact(body), has_time = 0;
    PyObject *list = NULL;
    if (is_parsed) {
        count = PyTuple_Size(list = Py_NewRef(body));
    } else if (PyDict_CheckExact(body)) {
        has_time = PyDict_GetItem(body, names[NAME_at]) != NULL;
        list = Py_XNewRef(PyDict_GetItem(body, names[NAME_rows]));
        count = !list ? 1 : PyList_CheckExact(list) && PyDict_Size(body) == 1 + has_time ? PyList_Size(list) : 0;
    }
    PyObject *rows = count && count <= max_rows ? PyList_New(count) : NULL;
    for (Py_ssize_t i = 0; rows && i < count; i++) {
        PyObject *given = !list ? body : is_parsed ? ITEM(list, i) : PyList_GetItem(list, i);
        PyObject *row = checked_row(keys, fields, shared, given, is_parsed, !list && has_time);
        if (!row || PyList_SetItem(rows, i, row) || share_gil(i)) Py_CLEAR(rows);
    }
    Py_XDECREF(list);
    if (rows || (PyErr_Occurred() && !PyErr_ExceptionMatches(PyExc_Exception))) return rows;
    return PyErr_Clear(), Py_NewRef(Py_None);
}
