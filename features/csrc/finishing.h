/* Turns an entity's cells into a FinishedRow, like GroupReader in algebra/finishing.py, which builds
 * the programs. It calls Python for each aggregation that it declines. Another thread may run then,
 * so `declined` and `suffixes` are reset before each use. */

#pragma once

#include "cells.h"
#include "values.h"

#define HEAD_FORMAT 2
#define MAX_PARTS 512
/* The result for cells that only Python can read, or report as damaged. */
#define UNREADABLE 1

enum { VIEW_SLOTS, VIEW_WIDTH, VIEW_GROUP_COUNT, VIEW_TTL, VIEW_GROUPS, VIEW_STEPS };
enum { GROUP_LAYOUT, GROUP_FINISHERS, GROUP_EMPTY_VALUES, GROUP_READ };

typedef struct { Slot slot; int64_t is_native, is_mean, is_wanted; } Member;
typedef struct { int64_t number, window, hop, size; Member members[]; } GroupLayout;
/* The encoded partials to merge. `times` are an unwindowed group's newest event times. */
typedef struct { PyObject *cell; Span rest, times; } Part;
typedef unsigned __int128 Magnitude;

static Span to_span(PyObject *bytes) {
    const uint8_t *start = (const uint8_t *)(PyBytes_CheckExact(bytes) ? PyBytes_AsString(bytes) : NULL);
    if (start) return (Span){start, start + PyBytes_Size(bytes)};
    return (Span){suffixes.data, suffixes.data};
}

static Span stored_block(Span cell, int64_t number, int64_t group_count) {
    Span header = cell;
    take(&header, 3 + 4 * number);
    int64_t start = read_fixed(&header, 4);
    take(&cell, start);
    return number == group_count ? cell : take(&cell, (int64_t)read_fixed(&header, 4) - start);
}

/* Whether a cell has a valid header, and no future events. */
static int is_plain_cell(Span cell, int64_t group_count) {
    declined = 0;
    Span future_events = stored_block(cell, group_count, group_count);
    expect_zero(&future_events);
    int format = (int)read_fixed(&cell, 1);
    int is_known = format == TAIL_FORMAT || format == HEAD_FORMAT;
    return is_known && (int64_t)read_fixed(&cell, 2) == group_count + 1 && !declined;
}

static void limit_validity(FinishedRow *row, int64_t begins, int64_t ends) {
    if (begins > row->begins) row->begins = begins;
    if (ends < row->ends) row->ends = ends;
}

/* ---- one aggregation ---- */

/* Like rounded_ratio. A remainder sets the lowest of over 60 bits, so there is one rounding. */
static double round_ratio(Wide total, int64_t count, int64_t exponent) {
    int bits = bit_length(&total), is_negative = limb(&total, LIMBS) != 0;
    Magnitude magnitude = (Magnitude)total.limbs[1] << 64 | total.limbs[0];
    if (bits > 126) declined = 1;
    if (declined || !magnitude) return 0;
    if (is_negative) magnitude = -magnitude;
    if (count > 1) {
        int shift = Py_MAX(62 + (64 - __builtin_clzll(count)) - bits, 0);
        Magnitude dividend = magnitude << shift, quotient = dividend / count;
        magnitude = quotient | (quotient * count != dividend);
        exponent -= shift;
    }
    double ratio = ldexp(magnitude >> 64 ? (double)magnitude : (double)(uint64_t)magnitude, (int)exponent);
    if (ratio <= DBL_MIN || ratio > DBL_MAX) declined = 1; /* ldexp may have rounded again */
    return is_negative ? -ratio : ratio;
}

static Value read_scalar(Span *in) {
    switch (read_fixed(in, 1)) {
    case 'n': return (Value){.state = EMPTY};
    case 'T': return (Value){.type = IS_BOOL, .whole = 1};
    case 'F': return (Value){.type = IS_BOOL};
    case 'i': return (Value){.type = IS_INT, .whole = read_int(in, 63)};
    case 'f': return (Value){.type = IS_FLOAT, .whole = (int64_t)read_fixed(in, 8)};
    case 's': {
        Span bytes = take(in, read_size(in));
        PyObject *text = declined ? NULL : PyUnicode_DecodeUTF8((const char *)bytes.at, bytes.end - bytes.at, NULL);
        if (text) return (Value){.type = IS_OBJECT, .object = text};
        PyErr_Clear();
    }
    }
    declined = 1;
    return (Value){0};
}

/* Consumes one partial. The result has no object if it is declined. */
static Value finish_partial(const Member *member, Span *in) {
    int64_t kind = member->slot.kind;
    if (member->slot.can_fail) expect_zero(in);
    if (kind == MINIMUM || kind == MAXIMUM) return read_scalar(in);
    int64_t count = read_int(in, 60), exponent = 0;
    if (count < 0 || (kind >= FIRST && count > 1)) declined = 1;
    if (kind == COUNT) return (Value){.type = IS_INT, .whole = count, .state = count ? VALUE : EMPTY};
    if (kind >= FIRST) {
        if (count) take(in, 16), read_value(in);
        return count ? read_scalar(in) : (Value){.state = EMPTY};
    }
    Wide total = read_wide(in);
    if (kind == FLOAT_SUM) exponent = read_int(in, 15), expect_zero(in);
    if (!count) return (Value){.state = EMPTY};
    if (kind == FLOAT_SUM || member->is_mean)
        return (Value){.type = IS_FLOAT, .number = round_ratio(total, member->is_mean ? count : 1, exponent)};
    if (bit_length(&total) > 63) declined = 1;
    return (Value){.type = IS_INT, .whole = (int64_t)total.limbs[0]};
}

/* Returns whether it could, and advances the parts only then. */
static int finish_natively(const Member *member, Part *parts, int count, Value *value) {
    Span rests[MAX_PARTS], merged = {0};
    declined = 0, suffixes.at = suffixes.data, rests[0] = parts->rest;
    for (int i = 0; count > 1 && i < count; i++) {
        const uint8_t *start = suffixes.at;
        rests[i] = parts[i].rest;
        Span partial = read_partial(&member->slot, 0, rests + i);
        if (declined) return 0;
        if (i) merge_partials(&member->slot, 0, merged, partial, &suffixes);
        merged = i ? (Span){start, suffixes.at} : partial;
    }
    *value = finish_partial(member, count > 1 ? &merged : rests);
    for (int i = 0; i < count && !declined; i++) parts[i].rest = rests[i];
    return !declined;
}

static int finish_in_python(PyObject *finisher, Part *parts, int count, Value *value) {
    PyObject *cells = PyList_New(count), *offsets = PyList_New(count);
    int failed = !cells || !offsets;
    for (int i = 0; i < count && !failed; i++) {
        PyObject *offset = PyLong_FromSsize_t(parts[i].rest.at - to_span(parts[i].cell).at);
        failed = !offset || PyList_SetItem(offsets, i, offset) || PyList_SetItem(cells, i, Py_NewRef(parts[i].cell));
    }
    PyObject *pair = failed ? NULL : PyObject_CallFunctionObjArgs(finisher, cells, offsets, NULL);
    failed = set_pair(value, pair);
    for (int i = 0; i < count && !failed; i++) {
        parts[i].rest = to_span(parts[i].cell);
        take(&parts[i].rest, to_time(PyList_GetItem(offsets, i)));
    }
    Py_XDECREF(pair), Py_XDECREF(cells), Py_XDECREF(offsets);
    if (!failed || !PyErr_ExceptionMatches(PyExc_Exception)) return failed;
    return PyErr_Clear(), UNREADABLE;
}

/* ---- one storage group ---- */

static HopReader hop_at(HopReader reader, int64_t index) {
    take(&reader.hops, 8 * index), take(&reader.offsets, 4 * index);
    return reader;
}

/* Like OpenCell.locate_since. The values hold until the oldest of their hops leaves the window. */
static int locate_window(const GroupLayout *group, PyObject *cell, Span block, int64_t start, Part *parts, FinishedRow *row) {
    HopReader reader = open_hops(block);
    int64_t count = (reader.hops.end - reader.hops.at) / 8, first = 0;
    for (int64_t end = current_hop(reader) < start ? count : 0; first < end;) {
        int64_t middle = (first + end) / 2;
        if (current_hop(hop_at(reader, middle)) < start) first = middle + 1;
        else end = middle;
    }
    if (first == count || declined) return 0;
    limit_validity(row, INT64_MIN, add_times(current_hop(hop_at(reader, first)), add_times(group->window, group->hop)));
    parts[0] = (Part){.cell = cell, .rest = current_partials(hop_at(reader, first))};
    if (first + 1 == count || *to_span(cell).at != HEAD_FORMAT) return 1;
    parts[1] = (Part){.cell = cell, .rest = current_partials(hop_at(reader, count - 1))};
    return 2;
}

static int locate_parts(const GroupLayout *group, PyObject *blobs, int64_t group_count, int64_t time, Part *parts, FinishedRow *row) {
    int64_t edge = add_times(time, -group->window), age = (edge % group->hop + group->hop) % group->hop;
    int count = declined = 0;
    if (group->window) limit_validity(row, add_times(time, -age), INT64_MAX);
    for (Py_ssize_t i = 0; i < PyTuple_Size(blobs); i++) {
        PyObject *cell = ITEM(blobs, i);
        Span block = stored_block(to_span(cell), group->number, group_count);
        if (group->window) {
            count += locate_window(group, cell, block, add_times(edge, -age), parts + count, row);
        } else if (block.at < block.end) {
            Span times = take(&block, 8 * group->size);
            parts[count++] = (Part){cell, block, times};
        }
    }
    return count;
}

static void apply_ttl(Part *parts, int count, int64_t member, int64_t ttl, int64_t time, Value *value, FinishedRow *row) {
    int64_t newest = INT64_MIN;
    for (int i = 0; i < count; i++) {
        Span times = parts[i].times;
        take(&times, 8 * member);
        int64_t event_time = (int64_t)read_fixed(&times, 8);
        newest = Py_MAX(newest, event_time);
    }
    int64_t expires = newest == INT64_MIN ? INT64_MAX : add_times(add_times(newest, ttl), 1);
    if (time < expires) limit_validity(row, INT64_MIN, expires);
    else limit_validity(row, expires, INT64_MAX), clear_values(value, 1, EXPIRED);
}

static int finish_group(PyObject *view, PyObject *program, PyObject *blobs, int64_t time, Value *values, Py_ssize_t width, FinishedRow *row) {
    const GroupLayout *group = (const GroupLayout *)PyBytes_AsString(ITEM(program, GROUP_LAYOUT));
    PyObject *finishers = ITEM(program, GROUP_FINISHERS), *ttl = ITEM(view, VIEW_TTL);
    Part parts[MAX_PARTS];
    int count = locate_parts(group, blobs, INT_ITEM(view, VIEW_GROUP_COUNT), time, parts, row);
    if (declined) return UNREADABLE;
    if (!count) return set_pairs(values, width, ITEM(program, GROUP_EMPTY_VALUES));
    for (Py_ssize_t i = 0, size = PyTuple_Size(finishers); i < size && width; i++) {
        const Member *member = group->members + i;
        if (!member->is_native || !finish_natively(member, parts, count, values)) {
            int failed = finish_in_python(ITEM(finishers, i), parts, count, values);
            if (failed) return failed;
        }
        if (!member->is_wanted) {
            clear_values(values, 1, VALUE);
            continue;
        }
        if (!group->window && ttl != Py_None) apply_ttl(parts, count, i, to_time(ttl), time, values, row);
        values++, width--;
    }
    return 0;
}

/* ---- one entity ---- */

static int finish_groups(PyObject *view, PyObject *entry, PyObject *blobs, PyObject *time, FinishedRow *row) {
    PyObject *groups = ITEM(view, VIEW_GROUPS), *cells = NULL;
    int failed = 0;
    for (Py_ssize_t i = 0, start = 0; !failed && i < PyTuple_Size(groups); i++) {
        PyObject *group = ITEM(groups, i);
        Py_ssize_t width = PyList_Size(ITEM(group, GROUP_EMPTY_VALUES));
        if (width < 0 || start + width > row->ob_base.ob_size) {
            failed = fail("the groups do not fit the row");
        } else if (ITEM(group, GROUP_LAYOUT) != Py_None) {
            failed = finish_group(view, group, blobs, to_time(time), row->values + start, width, row);
        } else {
            if (!cells) cells = attribute(entry, NAME_cells);
            PyObject *result = cells ? PyObject_CallFunctionObjArgs(ITEM(group, GROUP_READ), cells, time, ITEM(view, VIEW_TTL), NULL) : NULL;
            failed = set_pairs(row->values + start, width, result ? ITEM(result, 0) : NULL);
            if (!failed) limit_validity(row, INT_ITEM(result, 1), INT_ITEM(result, 2));
            Py_XDECREF(result);
        }
        start += width;
    }
    Py_XDECREF(cells);
    return failed;
}

/* Returns the number of bytes in the cells, or -1 unless all are plain. */
static Py_ssize_t plain_bytes(PyObject *blobs, int64_t group_count) {
    Py_ssize_t size = 0;
    for (Py_ssize_t i = 0; i < PyTuple_Size(blobs); i++) {
        Span cell = to_span(ITEM(blobs, i));
        if (!is_plain_cell(cell, group_count)) return -1;
        size += cell.end - cell.at;
    }
    return size;
}

/* Returns a FinishedRow, or None for an entity that is left to Python. */
static PyObject *finish_entry(PyObject *view, PyObject *entry, PyObject *time) {
    PyObject *slots = attribute(entry, NAME_slots);
    PyObject *blobs = slots ? attribute(entry, NAME_blobs) : NULL;
    Py_ssize_t count = blobs ? PyTuple_Size(blobs) : -1, width = INT_ITEM(view, VIEW_WIDTH);
    FinishedRow *row = NULL;
    int failed = count < 0 ? -1 : UNREADABLE;
    if (count > 0 && 2 * count <= MAX_PARTS && slots == ITEM(view, VIEW_SLOTS) &&
        plain_bytes(blobs, INT_ITEM(view, VIEW_GROUP_COUNT)) >= 0) {
        row = new_row(width, INT64_MIN, INT64_MAX);
        failed = row ? finish_groups(view, entry, blobs, time, row) : -1;
        if (!failed) failed = run_steps(ITEM(view, VIEW_STEPS), row->values, width, NULL, time);
    }
    Py_XDECREF(slots), Py_XDECREF(blobs);
    if (failed) Py_CLEAR(row);
    return failed == UNREADABLE ? Py_NewRef(Py_None) : untracked(row);
}

FUNCTION(finish) {
    PyObject *view, *entry, *time;
    if (!PyArg_ParseTuple(arguments, "O!OO!", &PyTuple_Type, &view, &entry, &PyLong_Type, &time)) return NULL;
    return finish_entry(view, entry, time);
}

FUNCTION(plain_size) {
    PyObject *blobs;
    int group_count;
    if (!PyArg_ParseTuple(arguments, "O!i", &PyTuple_Type, &blobs, &group_count)) return NULL;
    return PyLong_FromSsize_t(plain_bytes(blobs, group_count));
}
