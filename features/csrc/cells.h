/* Merges two tail cells, like CellMerger in algebra/cell_merging.py, which handles what this
 * declines. */

#pragma once

#include "partials.h"

#define TAIL_FORMAT 1
#define MAX_TAIL_HOPS 4096

#define NO_HOP INT64_MAX

typedef struct { const Slot *layout; int size, members[MAX_SLOTS]; } Group;

static int64_t segment_start(const Slot *slot, int64_t hop) {
    return hop - (hop % slot->segment + slot->segment) % slot->segment;
}

static Output suffixes, new_cell;

/* The unread hops of a windowed block. */
typedef struct { Span hops, offsets, partials; } HopReader;

static Span group_block(Span cell, int number, int group_count) {
    Span header = cell;
    if (read_fixed(&header, 1) != TAIL_FORMAT) declined = 1;
    if ((int)read_fixed(&header, 2) != group_count + 1) declined = 1;
    take(&header, 4 * number);
    int64_t start = read_fixed(&header, 4);
    take(&cell, start);
    if (number == group_count) return cell; /* the future events */
    return take(&cell, (int64_t)read_fixed(&header, 4) - start);
}

static HopReader open_hops(Span block) {
    int64_t count = read_fixed(&block, 4);
    Span hops = take(&block, 8 * count);
    Span offsets = take(&block, 4 * count);
    return (HopReader){hops, offsets, block};
}

static int64_t current_hop(HopReader reader) {
    return reader.hops.at < reader.hops.end ? (int64_t)read_fixed(&reader.hops, 8) : NO_HOP;
}

/* Returns the bytes that start with the current hop's partials, or none after the last hop. */
static Span current_partials(HopReader reader) {
    if (current_hop(reader) == NO_HOP) return reader.hops;
    take(&reader.partials, read_fixed(&reader.offsets, 4));
    if (reader.partials.at == reader.partials.end) declined = 1;
    return reader.partials;
}

static void skip_hop(HopReader *reader) {
    take(&reader->hops, 8);
    take(&reader->offsets, 4);
}

/* Writes the merged partials of a group's members. One of `a` and `b` may be empty. */
static Span merge_members(const Group *group, Span a, Span b, Output *out) {
    const uint8_t *start = out->at;
    int has_a = a.at < a.end, has_b = b.at < b.end;
    for (int i = 0; i < group->size && !declined; i++) {
        const Slot *slot = &group->layout[group->members[i]];
        if (has_a && has_b)
            merge_partials(slot, 0, read_partial(slot, 0, &a), read_partial(slot, 0, &b), out);
        else
            put_bytes(out, read_partial(slot, 0, has_a ? &a : &b));
    }
    return (Span){start, out->at};
}

static void merge_unwindowed_blocks(const Group *group, Span a, Span b) {
    if (a.at == a.end || b.at == b.end) {
        put_bytes(&new_cell, a.at == a.end ? b : a);
        return;
    }
    for (int i = 0; i < group->size; i++) {
        int64_t a_newest = read_fixed(&a, 8), b_newest = read_fixed(&b, 8);
        put_fixed(&new_cell, a_newest > b_newest ? a_newest : b_newest, 8);
    }
    if (a.at == a.end || b.at == b.end) declined = 1;
    merge_members(group, a, b, &new_cell);
}

/* Like pack_hops. Only the first `shared_count` parts can share their bytes. */
static void put_table(const int64_t *hops, Span *parts, int count, int shared_count) {
    put_fixed(&new_cell, count, 4);
    for (int i = 0; i < count; i++) put_fixed(&new_cell, hops[i], 8);
    int64_t offset = 0;
    for (int i = 0; i < count; i++) {
        /* Consecutive identical parts are stored once. */
        if (i + 1 < shared_count && !compare_bytes(parts[i], parts[i + 1])) parts[i].end = parts[i].at;
        put_fixed(&new_cell, offset, 4);
        offset += parts[i].end - parts[i].at;
    }
    for (int i = 0; i < count; i++) put_bytes(&new_cell, parts[i]);
}

static void merge_windowed_blocks(const Group *group, int64_t start, Span old_block, Span new_block) {
    static int64_t hops[MAX_TAIL_HOPS];
    static Span parts[MAX_TAIL_HOPS];
    HopReader a = open_hops(old_block), b = open_hops(new_block);
    while (current_hop(a) < start && !declined) skip_hop(&a);
    int count = 0;
    for (; current_hop(a) != NO_HOP || current_hop(b) != NO_HOP; count++) {
        if (count == MAX_TAIL_HOPS) declined = 1;
        if (declined) return;
        hops[count] = current_hop(a) < current_hop(b) ? current_hop(a) : current_hop(b);
        parts[count] = merge_members(group, current_partials(a), current_partials(b), &suffixes);
        if (current_hop(a) == hops[count]) skip_hop(&a);
        if (current_hop(b) == hops[count]) skip_hop(&b);
    }
    put_table(hops, parts, count, count);
}

/* ---- shifted windows, which have a prefix and a suffix entry for each hop ---- */

#define MAX_ENTRIES 49152
static int64_t entry_hops[MAX_ENTRIES];
static Span entry_parts[MAX_ENTRIES];

static int is_same_segment(const Group *group, int64_t a, int64_t b) {
    const Slot *slot = &group->layout[group->members[0]];
    return a != NO_HOP && b != NO_HOP && segment_start(slot, a) == segment_start(slot, b);
}

static void merge_shifted_blocks(const Group *group, int64_t start, Span old_block, Span new_block) {
    HopReader readers[] = {open_hops(old_block), open_hops(new_block)};
    while (current_hop(readers[0]) < start && !declined) skip_hop(&readers[0]);
    Span none = {old_block.at, old_block.at}, prefix[2] = {none, none}, suffix[2];
    int count = 0;
    for (;; count += 2) {
        int64_t a = current_hop(readers[0]), b = current_hop(readers[1]), hop = a < b ? a : b;
        if (count == MAX_ENTRIES) declined = 1;
        if (declined || hop == NO_HOP) break;
        if (count && !is_same_segment(group, entry_hops[count - 1], hop)) prefix[0] = prefix[1] = none;
        for (int i = 0; i < 2; i++) {
            HopReader next = readers[i];
            suffix[i] = none;
            if (!is_same_segment(group, current_hop(next), hop)) continue;
            skip_hop(&next);
            suffix[i] = current_partials(next);
            skip_hop(&next);
            if (current_hop(readers[i]) == hop) prefix[i] = current_partials(readers[i]), readers[i] = next;
        }
        entry_hops[count] = entry_hops[count + 1] = hop;
        entry_parts[count] = merge_members(group, prefix[0], prefix[1], &suffixes);
        entry_parts[count + 1] = merge_members(group, suffix[0], suffix[1], &suffixes);
    }
    put_table(entry_hops, entry_parts, count, count);
}

/* ---- whole cells ---- */

static void merge_blocks(const Slot *layout, int slot_count, Span window_starts, Span a, Span b) {
    static Group group;
    int group_count = (int)((window_starts.end - window_starts.at) / 8);
    put_fixed(&new_cell, TAIL_FORMAT, 1);
    put_fixed(&new_cell, group_count + 1, 2);
    uint8_t *offsets = new_cell.at;
    new_cell.at += 4 * (group_count + 1);
    for (int number = 0; number <= group_count && !declined; number++) {
        for (int i = 0; i < 4; i++) *offsets++ = (uint8_t)((new_cell.at - new_cell.data) >> 8 * i);
        Span old_block = group_block(a, number, group_count);
        Span new_block = group_block(b, number, group_count);
        group.layout = layout;
        group.size = 0;
        for (int i = 0; i < slot_count; i++)
            if (layout[i].group == number) group.members[group.size++] = i;
        if (!group.size) {
            expect_zero(&old_block); /* old future events may be due by now */
            put_bytes(&new_cell, new_block);
            continue;
        }
        int64_t start = read_fixed(&window_starts, 8);
        if (layout[group.members[0]].segment) merge_shifted_blocks(&group, start, old_block, new_block);
        else if (layout[group.members[0]].hop) merge_windowed_blocks(&group, start, old_block, new_block);
        else merge_unwindowed_blocks(&group, old_block, new_block);
    }
}

/* Arguments: the packed slots, each group's window start, the old cell and the new one. */
static PyObject *merge_cells(PyObject *module, PyObject *arguments) {
    (void)module;
    static Slot layout[MAX_SLOTS];
    const uint8_t *packed_layout, *starts, *a, *b;
    Py_ssize_t layout_size, starts_size, a_size, b_size;
    if (!PyArg_ParseTuple(arguments, "y#y#y#y#", &packed_layout, &layout_size, &starts, &starts_size,
                          &a, &a_size, &b, &b_size))
        return NULL;
    if ((size_t)layout_size > sizeof layout || starts_size > 8 * MAX_SLOTS) return Py_BuildValue("");
    memcpy(layout, packed_layout, layout_size);
    suffixes.at = suffixes.data;
    new_cell.at = new_cell.data;
    declined = 0;
    merge_blocks(layout, (int)(layout_size / sizeof(Slot)), (Span){starts, starts + starts_size},
                 (Span){a, a + a_size}, (Span){b, b + b_size});
    return declined ? Py_BuildValue("") : to_bytes(&new_cell);
}
