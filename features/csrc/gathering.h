/* Looks up a request's entities in the cache, and gathers their finished rows into a block.
 * online/reader.py has both steps in Python, and builds the programs. */

#pragma once

#include "blocks.h"
#include "caching.h"
#include "finishing.h"
#include "keys.h"

/* ---- the cache, like CellCache.look_up ---- */

static int is_fresh(PyObject *entry, PyObject *version, int64_t now, int64_t time) {
    if (!version || now < time_attribute(entry, NAME_fetched) || now >= time_attribute(entry, NAME_expires) ||
        time <= time_attribute(entry, NAME_floor))
        return 0;
    PyObject *position = attribute(entry, NAME_position);
    int is_current = position && (INT_ITEM(position, 0) == INT_ITEM(version, 0) || time < INT_ITEM(version, 1));
    Py_XDECREF(position);
    return is_current;
}

/* Like Receipt.is_current in online/reads/invalidation.py. */
static int is_unchanged(PyObject *entry, PyObject *key, int64_t now) {
    PyObject *receipt = attribute(entry, NAME_receipt), *stamps = NULL;
    int result = receipt && (receipt == Py_None || now < INT_ITEM(receipt, 2));
    if (!result && !PyErr_Occurred() && (stamps = PyObject_GetAttr(ITEM(receipt, 0), names[NAME_stamps]))) {
        int64_t stamp = INT_ITEM(receipt, 1);
        PyObject *buckets = ITEM(stamps, 3);
        size_t count = buckets && PyByteArray_Check(buckets) ? PyByteArray_Size(buckets) / sizeof(int32_t) : 0;
        result = count && INT_ITEM(stamps, 0) <= now && now < INT_ITEM(stamps, 1) && stamp >= INT_ITEM(stamps, 2) &&
                 stamp >= ((int32_t *)PyByteArray_AsString(buckets))[key_checksum(to_span(key)) & (count - 1)];
    }
    Py_XDECREF(receipt), Py_XDECREF(stamps);
    return result;
}

/* Returns the fresh entry, or else the cache key. */
static PyObject *find_entry(PyObject *cache, PyObject *versions, PyObject *view, PyObject *key, int64_t now, int64_t time,
                            int64_t real_time) {
    if (key == Py_None) return Py_NewRef(Py_None);
    PyObject *cache_key = PyTuple_Pack(2, view, key);
    PyObject *entry = cache_key ? Py_XNewRef(PyDict_GetItemWithError(cache, cache_key)) : NULL;
    if (entry && is_fresh(entry, PyDict_GetItemWithError(versions, view), now, time) && is_unchanged(entry, key, real_time))
        return Py_DECREF(cache_key), entry;
    Py_XDECREF(entry);
    return cache_key;
}

FUNCTION(look_up) {
    PyObject *cache, *versions, *key_names, *rows;
    long long now, time, real_time = LLONG_MIN;
    if (!PyArg_ParseTuple(arguments, "O!O!O!O!LL|L", &PyDict_Type, &cache, &PyDict_Type, &versions, &PyTuple_Type,
                          &key_names, &PyList_Type, &rows, &now, &time, &real_time))
        return NULL;
    if (real_time == LLONG_MIN) real_time = now;
    Py_ssize_t views = PyTuple_Size(key_names), count = PyList_Size(rows), hits = 0;
    PyObject *entries = PyList_New(count * views), *misses = PyList_New(0);
    int failed = !entries || !misses;
    for (Py_ssize_t index = 0; !failed && index < views; index++) {
        PyObject *view = PyLong_FromSsize_t(index), *last_key = NULL, *entry = NULL;
        PyObject *columns = ITEM(key_names, index); /* or the one key of a view without any */
        for (Py_ssize_t i = 0; !failed && i < count; i++) {
            PyObject *key = !view || share_gil(i) ? NULL : PyBytes_CheckExact(columns) ? Py_NewRef(columns) : row_key(columns, PyList_GetItem(rows, i));
            /* Rows often share an entity, such as the customer whose items are ranked. */
            int is_same = key && last_key && (key == Py_None) == (last_key == Py_None) && !compare_bytes(to_span(key), to_span(last_key));
            entry = is_same ? Py_NewRef(entry) : key ? find_entry(cache, versions, view, key, now, time, real_time) : NULL;
            Py_XDECREF(last_key), last_key = key;
            failed = !entry || PyList_SetItem(entries, i * views + index, entry);
            if (!failed && PyTuple_CheckExact(entry)) failed = PyList_Append(misses, entry);
            else hits += entry != Py_None;
        }
        Py_XDECREF(view), Py_XDECREF(last_key);
    }
    if (!failed && !PyErr_Occurred()) return Py_BuildValue("NNn", entries, misses, hits);
    Py_XDECREF(entries), Py_XDECREF(misses);
    return NULL;
}

/* ---- gathering, like FeatureReader._build_result for rows that need no substitute ---- */

/* The result for a row that is left to Python. */
#define IRREGULAR 1

enum { READER_FINISH_PROGRAM, READER_FINISH, READER_WIDTH, READER_DECAYS, READER_STEPS, READER_WITH_REQUEST, READER_MAX_AGE };

/* `values` has the features of all views, and then those of the request views. */
typedef struct {
    PyObject *views, *steps, *entries, *fetched, *time;
    Py_ssize_t width, view_count;
    Value *values;
    /* For each view, the entry whose values are still in `values`, and its position. */
    struct { PyObject *entry, *position; } *last;
    PyObject *positions;
} Gathering;

static FinishedRow *valid_row(PyObject *view, PyObject *entry, PyObject *time) {
    PyObject *row = attribute(entry, NAME_row);
    FinishedRow *cached = (FinishedRow *)row;
    int64_t at = to_time(time);
    if (!row || (Py_TYPE(row) == finished_row_type && cached->begins <= at && at < cached->ends)) return cached;
    Py_DECREF(row);
    if ((row = finish_entry(ITEM(view, READER_FINISH_PROGRAM), entry, time)) == Py_None)
        Py_DECREF(row), row = PyObject_CallFunctionObjArgs(ITEM(view, READER_FINISH), entry, time, NULL);
    if (row && (Py_TYPE(row) != finished_row_type || PyObject_SetAttr(entry, names[NAME_row], row))) Py_CLEAR(row);
    return (FinishedRow *)row;
}

static int apply_decays(PyObject *decays, Value *values, Py_ssize_t width, PyObject *time) {
    for (Py_ssize_t i = 0; i < PyTuple_Size(decays); i++) {
        int64_t index = INT_ITEM(ITEM(decays, i), 0);
        PyObject *total = index >= 0 && index < width ? to_object(values[index]) : NULL;
        PyObject *result = total ? PyObject_CallFunctionObjArgs(ITEM(ITEM(decays, i), 1), total, time, NULL) : NULL;
        Py_XDECREF(total);
        if (!result) return fail("no such decayed sum");
        set_object(values + index, result, values[index].state);
        Py_DECREF(result);
    }
    return 0;
}

static int read_view(PyObject *view, PyObject *entry, PyObject *request, PyObject *time, Value *values, Py_ssize_t width) {
    if (entry == Py_None) return clear_values(values, width, ABSENT), 0;
    int64_t at = to_time(time), through = time_attribute(entry, NAME_through);
    int is_published = through != INT64_MIN;
    if (!is_published || at <= time_attribute(entry, NAME_floor) || at > add_times(through, INT_ITEM(view, READER_MAX_AGE)))
        return IRREGULAR;
    if (ITEM(view, READER_WITH_REQUEST) != Py_None) {
        PyObject *pairs = PyObject_CallFunctionObjArgs(ITEM(view, READER_WITH_REQUEST), entry, request, time, NULL);
        int failed = set_pairs(values, width, pairs);
        return Py_XDECREF(pairs), failed;
    }
    FinishedRow *row = valid_row(view, entry, time);
    if (!row) return fail("expected a finished row");
    for (Py_ssize_t i = 0; i < Py_MIN(row->ob_base.ob_size, width); i++) set_value(values + i, row->values[i]);
    Py_DECREF((PyObject *)row);
    if (apply_decays(ITEM(view, READER_DECAYS), values, width, time)) return -1;
    return run_steps(ITEM(view, READER_STEPS), values, width, NULL, time);
}

/* Rows share one tuple for as long as their positions are the same. */
static int set_position(Gathering *self, Py_ssize_t index, PyObject *entry) {
    PyObject *position = entry == Py_None ? Py_NewRef(Py_None) : attribute(entry, NAME_position);
    if (position != self->last[index].position) Py_CLEAR(self->positions);
    Py_XDECREF(self->last[index].position);
    return (self->last[index].position = position) ? 0 : -1;
}

static int read_row(Gathering *self, PyObject *request, Py_ssize_t number) {
    if (!request) return -1;
    if (!PyDict_CheckExact(request)) return IRREGULAR;
    for (Py_ssize_t i = 0, start = 0; i < self->view_count; i++) {
        PyObject *view = ITEM(self->views, i), *entry = PyList_GetItem(self->entries, number * self->view_count + i);
        Py_ssize_t width = INT_ITEM(view, READER_WIDTH);
        if (!entry || width < 0 || start + width > self->width) return fail("the views do not fit the row");
        if (PyTuple_CheckExact(entry) && !(entry = PyDict_GetItem(self->fetched, entry))) return IRREGULAR;
        if (entry != self->last[i].entry || ITEM(view, READER_WITH_REQUEST) != Py_None) {
            int failed = read_view(view, entry, request, self->time, self->values + start, width);
            self->last[i].entry = failed ? NULL : entry;
            if (failed || (failed = set_position(self, i, entry))) return failed;
        }
        start += width;
    }
    if (!self->positions) {
        if (!(self->positions = PyTuple_New(self->view_count))) return -1;
        for (Py_ssize_t i = 0; i < self->view_count; i++) PyTuple_SetItem(self->positions, i, Py_NewRef(self->last[i].position));
    }
    return run_steps(self->steps, self->values, self->width, request, self->time);
}

static int write_row(const Gathering *self, const int64_t *outputs, Py_ssize_t count, uint8_t *out, PyObject *objects) {
    for (Py_ssize_t i = 0; i < count; i++) {
        if (outputs[i] < 0 || outputs[i] >= self->width) return fail("no such output");
        if (self->values[outputs[i]].state == ERROR) return IRREGULAR;
        if (pack_value(self->values[outputs[i]], out + i * PACKED_BYTES, objects)) return -1;
    }
    return 0;
}

/* Returns a block's data, its objects, and each row's positions, or None for an irregular row. */
FUNCTION(gather) {
    Gathering self = {0};
    PyObject *rows;
    const int64_t *outputs;
    Py_ssize_t output_bytes;
    if (!PyArg_ParseTuple(arguments, "(O!O!ny#)O!O!O!O!", &PyTuple_Type, &self.views, &PyTuple_Type, &self.steps, &self.width,
                          &outputs, &output_bytes, &PyList_Type, &rows, &PyList_Type, &self.entries, &PyDict_Type,
                          &self.fetched, &PyLong_Type, &self.time))
        return NULL;
    Py_ssize_t count = PyList_Size(rows), output_count = output_bytes / 8, stride = output_count * PACKED_BYTES;
    PyObject *data = PyBytes_FromStringAndSize(NULL, count * stride), *objects = PyList_New(0), *positions = PyList_New(count);
    self.view_count = PyTuple_Size(self.views);
    self.values = PyMem_Calloc(self.width, sizeof *self.values);
    self.last = PyMem_Calloc(self.view_count, sizeof *self.last);
    int failed = data && objects && positions && self.values && self.last ? 0 : (PyErr_NoMemory(), -1);
    for (Py_ssize_t i = 0; failed >= 0 && i < count; i++) {
        uint8_t *out = (uint8_t *)PyBytes_AsString(data) + i * stride;
        failed = share_gil(i) ? -1 : read_row(&self, PyList_GetItem(rows, i), i);
        if (!failed) failed = write_row(&self, outputs, output_count, out, objects);
        if (failed) memset(out, 0, stride);
        PyList_SetItem(positions, i, Py_NewRef(failed ? Py_None : self.positions));
    }
    if (self.values) clear_values(self.values, self.width, VALUE);
    for (Py_ssize_t i = 0; self.last && i < self.view_count; i++) Py_XDECREF(self.last[i].position);
    PyMem_Free(self.values), PyMem_Free(self.last), Py_XDECREF(self.positions);
    PyObject *result = PyErr_Occurred() ? NULL : PyTuple_Pack(3, data, objects, positions);
    Py_XDECREF(data), Py_XDECREF(objects), Py_XDECREF(positions);
    return result;
}
