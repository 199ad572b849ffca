/* Merges two dumps of an EntityState, settles the result, and packs it, without decoding anything
 * into Python objects. The format is that of algebra/state.py. */

#pragma once

#include "cells.h"

#define MAX_TILES 65536
/* With more hops, Python's cache of closed hops is faster than packing them all again. */
#define MAX_HOPS 128
#define HEAD_FORMAT 2

typedef struct { int64_t hop, newest; Span partial; } Tile;

static Output merged_partials, new_dump;
static Tile tiles[MAX_TILES], *first_tile[MAX_SLOTS], *end_tile[MAX_SLOTS];

/* ---- the dump ---- */

typedef struct { Span *in; int64_t remaining; Tile tile; } TileReader;

static void next_tile(const Slot *slot, TileReader *reader) {
    Tile *tile = &reader->tile;
    int64_t previous_hop = tile->hop;
    tile->hop = reader->remaining-- ? read_int(reader->in, 62) : NO_HOP;
    if (tile->hop == NO_HOP) return;
    if (tile->hop <= previous_hop || (!slot->hop && tile->hop)) declined = 1;
    if (!slot->hop) tile->newest = read_fixed(reader->in, 8);
    tile->partial = read_partial(slot, 0, reader->in);
}

/* The end of the hop or segment with which a tile expires. */
static int64_t expiry_end(const Slot *slot, int64_t hop) {
    return slot->segment ? segment_start(slot, hop) + slot->segment : hop + slot->hop;
}

/* Stores a slot's unexpired tiles at `out`, in order of their hops, and returns their end. */
static Tile *merge_tiles(const Slot *slot, int64_t newest, Span *a_dump, Span *b_dump, Tile *out) {
    TileReader a = {a_dump, read_size(a_dump), {.hop = INT64_MIN}};
    TileReader b = {b_dump, read_size(b_dump), {.hop = INT64_MIN}};
    next_tile(slot, &a), next_tile(slot, &b);
    while ((a.tile.hop != NO_HOP || b.tile.hop != NO_HOP) && !declined) {
        Tile tile = a.tile.hop <= b.tile.hop ? a.tile : b.tile;
        if (a.tile.hop == b.tile.hop) {
            tile.partial.at = merged_partials.at;
            merge_partials(slot, 0, a.tile.partial, b.tile.partial, &merged_partials);
            tile.partial.end = merged_partials.at;
            if (b.tile.newest > tile.newest) tile.newest = b.tile.newest;
        }
        if (a.tile.hop == tile.hop) next_tile(slot, &a);
        if (b.tile.hop == tile.hop) next_tile(slot, &b);
        if (out == tiles + MAX_TILES) declined = 1;
        /* The same as hop >= oldest_hop(newest + 1). */
        else if (!slot->hop || expiry_end(slot, tile.hop) + slot->window - 1 > newest) *out++ = tile;
    }
    return out;
}

static void merge_dumps(const Slot *layout, int slot_count, Span a, Span b) {
    int64_t a_newest = read_fixed(&a, 8), b_newest = read_fixed(&b, 8);
    int64_t newest = a_newest > b_newest ? a_newest : b_newest;
    put_fixed(&new_dump, newest, 8);
    for (int i = 0; i < slot_count; i++) {
        first_tile[i] = i ? end_tile[i - 1] : tiles;
        end_tile[i] = merge_tiles(&layout[i], newest, &a, &b, first_tile[i]);
        put_int(&new_dump, end_tile[i] - first_tile[i]);
        for (Tile *tile = first_tile[i]; tile < end_tile[i]; tile++) {
            put_int(&new_dump, tile->hop);
            if (!layout[i].hop) put_fixed(&new_dump, tile->newest, 8);
            put_bytes(&new_dump, tile->partial);
        }
    }
    expect_zero(&a), expect_zero(&b), put_int(&new_dump, 0); /* no future events */
}

/* ---- the head cell; packing consumes each slot's tiles from the end ---- */

static int64_t last_hop(int slot) { return first_tile[slot] < end_tile[slot] ? end_tile[slot][-1].hop : INT64_MIN; }

static int64_t last_group_hop(const Group *group) {
    int64_t hop = INT64_MIN;
    for (int i = 0; i < group->size; i++)
        if (last_hop(group->members[i]) > hop) hop = last_hop(group->members[i]);
    return hop;
}

/* Writes the members' partials for a hop, merged with the `later` ones if there are any. */
static Span pack_hop(const Group *group, int64_t hop, const Span *later, Output *out) {
    const uint8_t *start = out->at;
    Span rest = later ? *later : (Span){start, start};
    for (int i = 0; i < group->size; i++) {
        int index = group->members[i];
        const Slot *slot = &group->layout[index];
        const Tile *tile = last_hop(index) == hop ? --end_tile[index] : NULL;
        if (tile && later) merge_partials(slot, 0, tile->partial, read_partial(slot, 0, &rest), out);
        else if (later) put_bytes(out, read_partial(slot, 0, &rest));
        else if (tile) put_bytes(out, tile->partial);
        else put_empty(slot, out);
    }
    return (Span){start, out->at};
}

static void pack_unwindowed(const Group *group) {
    if (last_group_hop(group) == INT64_MIN) return;
    for (int i = 0; i < group->size; i++) {
        int index = group->members[i];
        put_fixed(&new_cell, last_hop(index) == INT64_MIN ? INT64_MIN : first_tile[index]->newest, 8);
    }
    pack_hop(group, 0, NULL, &new_cell);
}

static void pack_windowed(const Group *group) {
    int64_t hops[MAX_HOPS], hop, offset = 0;
    Span parts[MAX_HOPS]; /* the latest hop is first, and is not included in the others */
    int count = 0;
    for (; (hop = last_group_hop(group)) != INT64_MIN; count++) {
        if (declined || count >= MAX_HOPS) {
            declined = 1;
            return;
        }
        hops[count] = hop;
        parts[count] = pack_hop(group, hop, count > 1 ? &parts[count - 1] : NULL, &suffixes);
    }
    put_fixed(&new_cell, count, 4);
    for (int i = count; i--;) put_fixed(&new_cell, hops[i], 8);
    for (int i = count; i--;) {
        if (i > 1 && !compare_bytes(parts[i], parts[i - 1])) parts[i].end = parts[i].at; /* stored once */
        put_fixed(&new_cell, offset, 4);
        offset += parts[i].end - parts[i].at;
    }
    for (int i = count; i--;) put_bytes(&new_cell, parts[i]);
}

/* Packs a head's tiles. They are consumed from the end, so the arrays are filled backward. */
static void pack_shifted(const Group *group) {
    int first = MAX_ENTRIES, latest = MAX_ENTRIES - 1;
    for (int64_t hop; (hop = last_group_hop(group)) != INT64_MIN;) {
        if (first < 2) declined = 1;
        if (declined) return;
        Span tile = pack_hop(group, hop, NULL, &suffixes);
        for (int copies = first == MAX_ENTRIES ? 1 : 2; copies--;)
            first--, entry_hops[first] = hop, entry_parts[first] = tile;
    }
    for (int i = first + 2; i < latest; i += 2)
        if (is_same_segment(group, entry_hops[i - 2], entry_hops[i]))
            entry_parts[i] = merge_members(group, entry_parts[i - 2], entry_parts[i], &suffixes);
    for (int i = latest - 3; i > first; i -= 2)
        if (is_same_segment(group, entry_hops[i + 2], entry_hops[i]))
            entry_parts[i] = merge_members(group, entry_parts[i + 2], entry_parts[i], &suffixes);
    put_table(entry_hops + first, entry_parts + first, MAX_ENTRIES - first, latest - first);
}

static void pack_cell(const Slot *layout, int slot_count, int group_count) {
    static Group group;
    put_fixed(&new_cell, HEAD_FORMAT, 1), put_fixed(&new_cell, group_count + 1, 2);
    uint8_t *offsets = new_cell.at;
    new_cell.at += 4 * (group_count + 1);
    for (int number = 0; number <= group_count && !declined; number++) {
        for (int i = 0; i < 4; i++) *offsets++ = (uint8_t)((new_cell.at - new_cell.data) >> 8 * i);
        group.layout = layout, group.size = 0;
        for (int i = 0; i < slot_count; i++)
            if (layout[i].group == number) group.members[group.size++] = i;
        if (!group.size) put_int(&new_cell, 0); /* the last block has the future events */
        else if (layout[group.members[0]].segment) pack_shifted(&group);
        else if (layout[group.members[0]].hop) pack_windowed(&group);
        else pack_unwindowed(&group);
    }
}

static PyObject *merge_states(PyObject *module, PyObject *arguments) {
    static Slot layout[MAX_SLOTS];
    const uint8_t *packed_layout, *a, *b;
    Py_ssize_t layout_size, a_size, b_size;
    int group_count;
    if (!PyArg_ParseTuple(arguments, "y#iy#y#", &packed_layout, &layout_size, &group_count, &a, &a_size, &b, &b_size))
        return NULL;
    if ((size_t)layout_size > sizeof layout || group_count < 0 || group_count > MAX_SLOTS) return Py_BuildValue("");
    memcpy(layout, packed_layout, layout_size);
    int slot_count = (int)(layout_size / sizeof(Slot));
    Output *buffers[] = {&merged_partials, &suffixes, &new_cell, &new_dump};
    for (int i = 0; i < 4; i++) buffers[i]->at = buffers[i]->data;
    declined = 0;
    merge_dumps(layout, slot_count, (Span){a, a + a_size}, (Span){b, b + b_size});
    pack_cell(layout, slot_count, group_count);
    if (declined) return Py_BuildValue("");
    /* Copied before the tuple is allocated: a garbage collection could let another thread in here. */
    return Py_BuildValue("NN", to_bytes(&new_cell), to_bytes(&new_dump));
}

/* ---- encoding Python's partials, if they are as small as those of a single event ---- */

static PyObject *item_of(PyObject *tuple, Py_ssize_t index) {
    if (PyTuple_Check(tuple) && index < PyTuple_Size(tuple)) return PyTuple_GetItem(tuple, index);
    declined = 1;
    return Py_None;
}

static int64_t int_of(PyObject *number) {
    int overflow = 1;
    int64_t value = PyLong_CheckExact(number) ? PyLong_AsLongLongAndOverflow(number, &overflow) : 0;
    if (overflow) declined = 1;
    return value;
}

static void put_python_value(Output *out, PyObject *value) {
    if (value == Py_None || PyBool_Check(value)) {
        put_fixed(out, value == Py_None ? 'n' : value == Py_True ? 'T' : 'F', 1);
    } else if (PyFloat_CheckExact(value)) {
        union { double value; uint64_t bits; } number = {PyFloat_AsDouble(value)};
        put_fixed(out, 'f', 1), put_fixed(out, number.bits, 8);
    } else if (PyUnicode_CheckExact(value)) {
        Py_ssize_t size;
        const uint8_t *text = (const uint8_t *)PyUnicode_AsUTF8AndSize(value, &size);
        if (text) put_fixed(out, 's', 1), put_int(out, size), put_bytes(out, (Span){text, text + size});
        else PyErr_Clear(), declined = 1;
    } else {
        put_fixed(out, 'i', 1), put_int(out, int_of(value));
    }
}

static void put_python_partial(const Slot *slot, int depth, PyObject *partial, Output *out) {
    if (slot->can_fail && !depth) put_int(out, int_of(item_of(partial, 0))), partial = item_of(partial, 1);
    if (is_map(slot, depth)) {
        PyObject *map_key, *entry;
        Py_ssize_t position = 0;
        if (!PyDict_Check(partial) || PyDict_Size(partial) != 1) declined = 1;
        if (declined || !PyDict_Next(partial, &position, &map_key, &entry)) return;
        put_int(out, 1), put_python_value(out, map_key), put_python_partial(slot, depth + 1, entry, out);
    } else if (slot->kind >= FIRST) {
        PyObject *event = item_of(partial, 0);
        if (!declined && PyTuple_Size(partial) > 1) declined = 1;
        put_int(out, 1);
        for (int i = 0; i < 2; i++) put_fixed(out, int_of(item_of(event, i)), 8);
        for (int i = 2; i < 4; i++) put_python_value(out, item_of(event, i));
    } else if (slot->kind >= MINIMUM) {
        put_python_value(out, item_of(partial, 0));
    } else if (slot->kind == FLOAT_SUM) {
        put_int(out, int_of(item_of(partial, 0)));
        for (int i = 0; i < 2; i++) put_int(out, int_of(item_of(item_of(partial, 1), i)));
        for (int i = 0; i < 3; i++)
            if (int_of(item_of(item_of(partial, 2), i))) declined = 1; /* not finite */
        put_int(out, 0);
    } else if (slot->kind == INT_SUM) {
        for (int i = 0; i < 2; i++) put_int(out, int_of(item_of(partial, i)));
    } else if (slot->kind == COUNT) {
        put_int(out, int_of(partial));
    } else {
        declined = 1; /* a sum of squares rarely fits into 64 bits */
    }
}

static PyObject *encode_partial(PyObject *module, PyObject *arguments) {
    const char *packed_slot;
    Py_ssize_t size;
    PyObject *partial;
    Slot slot;
    if (!PyArg_ParseTuple(arguments, "y#O", &packed_slot, &size, &partial)) return NULL;
    if (size != sizeof slot) return PyErr_Format(PyExc_ValueError, "a slot has %zu bytes", sizeof slot);
    memcpy(&slot, packed_slot, size);
    declined = 0, new_dump.at = new_dump.data;
    put_python_partial(&slot, 0, partial, &new_dump);
    return declined ? Py_BuildValue("") : to_bytes(&new_dump);
}
