/* Merges the serialized partials of aggregations. algebra/native_layout.py builds the slots. */

#pragma once

#include "bytes.h"

#define MAX_SLOTS 4096
#define MAX_DEPTH 2

enum { COUNT, INT_SUM, FLOAT_SUM, VARIANCE, MINIMUM, MAXIMUM, FIRST, LAST };

/* `limits` has the maximum size of each nested map around the basic partial, or zero.
 * `k` is the number of events to keep, or of values that a quantile keeps exact, or else 1.
 * `segment` is zero unless the window is shifted (see algebra/segments.py). */
typedef struct { int64_t group, window, hop, segment, can_fail, kind, k, limits[MAX_DEPTH]; } Slot;

/* ---- partials; `depth` is the number of maps around one ---- */

/* The integers in each kind of sum, without the marker for non-finite values. */
static const int INTEGERS[] = {[COUNT] = 1, [INT_SUM] = 2, [FLOAT_SUM] = 3, [VARIANCE] = 5};

static int is_map(const Slot *slot, int depth) { return depth < MAX_DEPTH && slot->limits[depth]; }

static Span read_partial(const Slot *slot, int depth, Span *in) {
    const uint8_t *start = in->at;
    if (slot->can_fail && !depth) skip_int(in);
    if (is_map(slot, depth)) {
        for (int64_t n = read_size(in); n-- && !declined;) read_value(in), read_partial(slot, depth + 1, in);
    } else if (slot->kind >= FIRST) {
        for (int64_t n = read_size(in); n-- && !declined;) read_event(in);
    } else if (slot->kind >= MINIMUM) {
        read_value(in);
    } else {
        for (int n = INTEGERS[slot->kind]; n--;) skip_int(in);
        if (slot->kind >= FLOAT_SUM) expect_zero(in);
    }
    return (Span){start, in->at};
}

static void put_empty(const Slot *slot, Output *out) {
    if (slot->can_fail) put_int(out, 0);
    if (slot->limits[0] || slot->kind >= FIRST) put_int(out, 0);
    else if (slot->kind >= MINIMUM) put_fixed(out, 'n', 1);
    else for (int n = INTEGERS[slot->kind] + (slot->kind >= FLOAT_SUM); n--;) put_int(out, 0);
}

static void merge_ints(Span *a, Span *b, Output *out) { put_wide(out, add_wide(read_wide(a), read_wide(b))); }

static void merge_scaled_ints(Span *a, Span *b, Output *out) {
    Wide x = read_wide(a), y = read_wide(b);
    int64_t x_exponent = read_int(a, 31), y_exponent = read_int(b, 31);
    if (trailing_zeros(&x) < 0) x_exponent = y_exponent;
    if (trailing_zeros(&y) < 0) y_exponent = x_exponent;
    int64_t exponent = x_exponent < y_exponent ? x_exponent : y_exponent;
    Wide sum = add_wide(scale(x, x_exponent - exponent), scale(y, y_exponent - exponent));
    int zeros = trailing_zeros(&sum);
    put_wide(out, zeros > 0 ? scale(sum, -zeros) : sum);
    put_int(out, zeros < 0 ? 0 : exponent + zeros);
}

static void merge_events(const Slot *slot, Span a, Span b, Output *out) {
    int64_t count = read_size(&a) + read_size(&b);
    if (count > slot->k) count = slot->k;
    put_int(out, count);
    while (count-- && !declined) {
        int is_a_next = b.at == b.end || (a.at < a.end && (compare_events(a, b) > 0) == (slot->kind == LAST));
        put_bytes(out, read_event(is_a_next ? &a : &b));
    }
}

static void merge_partials(const Slot *slot, int depth, Span a, Span b, Output *out);

/* Returns the number of different keys in two maps, and writes the entries unless `out` is NULL. */
static int64_t merge_entries(const Slot *slot, int depth, Span a, Span b, Output *out) {
    int64_t count = 0;
    for (skip_int(&a), skip_int(&b); (a.at < a.end || b.at < b.end) && !declined; count++) {
        Span a_rest = a, b_rest = b;
        int order = a.at == a.end ? 1 : b.at == b.end ? -1 : compare_values(read_value(&a_rest), read_value(&b_rest));
        Span *next = order <= 0 ? &a : &b;
        Span map_key = read_value(next), partial = read_partial(slot, depth + 1, next);
        if (out) put_bytes(out, map_key);
        if (!order) {
            b = b_rest;
            Span other = read_partial(slot, depth + 1, &b);
            if (out) merge_partials(slot, depth + 1, partial, other, out);
        } else if (out) {
            put_bytes(out, partial);
        }
    }
    return count;
}

/* ---- quantiles of many values; see Quantile in algebra/ranking.py ---- */

#define KEPT_BITS 7
#define MAX_ROUNDED 0x1.fcp1023
#define MAX_BUCKETS 16384

typedef union { uint64_t bits; double value; } Float;
typedef struct { Float number; int64_t count; } Entry;

static double round_within(double number, double minimum, double maximum) {
    if (isfinite(number)) {
        int exponent;
        double fraction = frexp(fmax(-MAX_ROUNDED, fmin(number, MAX_ROUNDED)), &exponent);
        number = ldexp(rint(fraction * (1 << KEPT_BITS)), exponent - KEPT_BITS);
    }
    return number < minimum ? minimum : number > maximum ? maximum : number;
}

/* Rewrites the map from `start` to the end of `out`, if it counts too many values to be exact. */
static void round_entries(const Slot *slot, uint8_t *start, Output *out) {
    static Entry entries[MAX_BUCKETS], rounded[MAX_BUCKETS + 2];
    Span in = {start, out->at};
    int64_t remaining = read_size(&in), size = 0, total = 0, nans = 0;
    if (remaining > MAX_BUCKETS) declined = 1;
    while (remaining-- && !declined) {
        int tag = (int)read_fixed(&in, 1);
        if (tag == 'f') {
            entries[size].number.bits = read_fixed(&in, 8);
            total += entries[size++].count = read_int(&in, 47);
        } else if (tag == 'n') {
            total += nans = read_int(&in, 47);
        } else {
            declined = 1;
        }
    }
    if (declined || !size || total <= slot->k) return;
    Float minimum = entries[0].number, maximum = entries[size - 1].number;
    Entry *last = rounded;
    *last = (Entry){minimum, 0};
    for (Entry *entry = entries; entry < entries + size; entry++) {
        if (!entry->count) continue;
        double number = round_within(entry->number.value, minimum.value, maximum.value);
        if (number != last->number.value) *++last = (Entry){{.value = number}, 0};
        last->count += entry->count;
    }
    if (last->number.value != maximum.value) *++last = (Entry){maximum, 0};
    out->at = start;
    put_int(out, last + 1 - rounded + (nans > 0));
    if (nans > 0) put_fixed(out, 'n', 1), put_int(out, nans);
    for (Entry *entry = rounded; entry <= last; entry++)
        put_fixed(out, 'f', 1), put_fixed(out, entry->number.bits, 8), put_int(out, entry->count);
}

/* `a` and `b` are results of read_partial. */
static void merge_partials(const Slot *slot, int depth, Span a, Span b, Output *out) {
    if (slot->can_fail && !depth) merge_ints(&a, &b, out);
    if (is_map(slot, depth)) {
        int64_t count = merge_entries(slot, depth, a, b, NULL);
        if (count > slot->limits[depth]) declined = 1;
        uint8_t *start = out->at;
        put_int(out, count);
        merge_entries(slot, depth, a, b, out);
        if (slot->kind == COUNT && slot->k > 1 && !is_map(slot, depth + 1)) round_entries(slot, start, out);
    } else if (slot->kind >= FIRST) {
        merge_events(slot, a, b, out);
    } else if (slot->kind >= MINIMUM) {
        put_bytes(out, is_null(b) || (!is_null(a) && (compare_values(a, b) > 0) == (slot->kind == MAXIMUM)) ? a : b);
    } else {
        merge_ints(&a, &b, out);
        if (slot->kind == INT_SUM) merge_ints(&a, &b, out);
        if (slot->kind == VARIANCE) merge_scaled_ints(&a, &b, out);
        if (slot->kind >= FLOAT_SUM) merge_scaled_ints(&a, &b, out), put_int(out, 0);
    }
}
