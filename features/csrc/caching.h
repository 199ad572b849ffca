/* Adds entries to the cache, like CellCache._add in online/reads/cache.py. */

#pragma once

#include "finishing.h"

/* The same as zlib's. */
static uint32_t key_checksum(Span key) {
    static uint32_t table[256]; /* filled on first use, under the GIL */
    for (uint32_t byte = table[255] ? 256 : 0; byte < 256; byte++) {
        table[byte] = byte;
        for (int bit = 0; bit < 8; bit++) table[byte] = table[byte] >> 1 ^ (0xEDB88320 & -(table[byte] & 1));
    }
    uint32_t crc = UINT32_MAX;
    while (key.at < key.end) crc = crc >> 8 ^ table[(crc ^ *key.at++) & 255];
    return ~crc;
}

static int64_t jittered_ttl(int64_t ttl, Span key, int is_known) {
    int64_t step = key_checksum(key) % 1024, steps = 10 * 1024;
    if (!is_known) ttl /= 10;
    return ttl - ttl / steps * step - ttl % steps * step / steps;
}

static int set_time(PyObject *object, int name, int64_t time) {
    PyObject *number = PyErr_Occurred() ? NULL : PyLong_FromLongLong(time);
    int failed = !number || PyObject_SetAttr(object, names[name], number);
    return Py_XDECREF(number), failed;
}

static int set_expiry(PyObject *entry, Span key, PyObject *limits) {
    PyObject *blobs = attribute(entry, NAME_blobs);
    PyObject *origin = blobs ? attribute(entry, NAME_origin) : NULL;
    if (!origin) return Py_XDECREF(blobs), -1;
    int64_t since = time_attribute(entry, NAME_fetched);
    int64_t stale_from = add_times(time_attribute(entry, NAME_through), INT_ITEM(limits, 1));
    int64_t expires = add_times(since, jittered_ttl(INT_ITEM(limits, 0), key, PyTuple_Size(blobs) > 0));
    if (origin != Py_None) {
        int64_t until = time_attribute(origin, NAME_until);
        since = time_attribute(origin, NAME_fetched), expires = Py_MIN(expires, until);
    }
    Py_DECREF(blobs), Py_DECREF(origin);
    return set_time(entry, NAME_expires, since < stale_from && stale_from < expires ? stale_from : expires);
}

/* A full cache has millions of objects and no cycles. If the garbage collector scanned them, the
 * replica would stop for most of a second. */
static int untrack_tree(PyObject *object, void *types) {
    if (!PyObject_GC_IsTracked(object)) return 0;
    int is_data = PyTuple_CheckExact(object) || PyList_CheckExact(object) || PyDict_CheckExact(object);
    for (Py_ssize_t i = 0; !is_data && i < PyTuple_Size(types); i++) is_data = (PyObject *)Py_TYPE(object) == ITEM(types, i);
    if (!is_data) return 0;
    PyObject_GC_UnTrack(object);
    traverseproc traverse = (traverseproc)PyType_GetSlot(Py_TYPE(object), Py_tp_traverse);
    return traverse(object, untrack_tree, types);
}

/* Returns the bytes by which the cache grew. */
FUNCTION(add_entries) {
    PyObject *cache, *entries, *limits, *read_number, *max_bytes, *nowhere, *types, *key, *entry;
    if (!PyArg_ParseTuple(arguments, "O!O!O!OOOO!", &PyDict_Type, &cache, &PyDict_Type, &entries, &PyList_Type, &limits,
                          &read_number, &max_bytes, &nowhere, &PyTuple_Type, &types))
        return NULL;
    set_entry_type(ITEM(types, 0));
    int64_t growth = 0;
    for (Py_ssize_t next = 0, row = 0; PyDict_Next(entries, &next, &key, &entry); row++) {
        PyObject *own_limits = !share_gil(row) && ITEM(key, 1) ? PyList_GetItem(limits, INT_ITEM(key, 0)) : NULL;
        PyObject *position = own_limits ? attribute(entry, NAME_position) : NULL;
        if (!position) return NULL;
        int is_published = position != nowhere;
        Py_DECREF(position);
        Span bytes = to_span(ITEM(key, 1));
        int64_t size = time_attribute(entry, NAME_size) + (bytes.end - bytes.at);
        if (set_time(entry, NAME_size, size)) return NULL;
        if (size > to_time(max_bytes) || !is_published) continue;
        if (set_expiry(entry, bytes, own_limits) || PyObject_SetAttr(entry, names[NAME_read_number], read_number)) return NULL;
        PyObject *old_entry = PyDict_GetItemWithError(cache, key);
        if (old_entry) {
            if (time_attribute(old_entry, NAME_read_number) > to_time(read_number)) continue;
            growth -= time_attribute(old_entry, NAME_size);
            if (PyObject_DelItem(cache, key)) return NULL; /* the new entry goes to the end */
        }
        if (PyErr_Occurred() || PyObject_SetItem(cache, key, entry)) return NULL;
        growth += size;
        untrack_tree(entry, types), untrack_tree(key, types);
    }
    return PyErr_Occurred() ? NULL : PyLong_FromLongLong(growth);
}
