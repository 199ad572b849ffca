/* Merges two dumps of an EntityState, settles the result, and packs it, without decoding anything
 * into Python objects. The formats are those of algebra/state.py and algebra/bytes.py, and
 * algebra/native_layout.py builds the layout. This file is part of native.c.
 *
 * Anything unusual sets `declined`, which leaves the entity to Python: future events, NaN, very large
 * numbers or states, full collections and damaged data. Reads and writes stay within bounds after
 * that, so it is checked only in loops and at the end. The static state is protected by the GIL. */

#define MAX_BYTES (1 << 20)
#define MAX_SLOTS 4096
#define MAX_TILES 65536
/* With more hops, Python's cache of closed hops is faster than packing them all again. */
#define MAX_HOPS 128
#define INLINE_BIAS 64
#define SIZE_TAG_BASE 192
#define HEAD_FORMAT 2
#define MAX_DEPTH 2
#define LIMBS 4
/* Two numbers with this many bits can be added without overflow. */
#define MAX_BITS (64 * LIMBS - 8)

enum { COUNT, INT_SUM, FLOAT_SUM, VARIANCE, MINIMUM, MAXIMUM, FIRST, LAST };

/* `limits` has the maximum size of each nested map around the basic partial, or zero.
 * `k` is the number of events to keep, or of values that a quantile keeps exact, or else 1.
 * `segment` is zero unless the window is shifted (see algebra/segments.py). */
typedef struct { int64_t group, window, hop, segment, can_fail, kind, k, limits[MAX_DEPTH]; } Slot;
typedef struct { const uint8_t *at, *end; } Span;
typedef struct { uint8_t *at, data[MAX_BYTES]; } Output;
typedef struct { int64_t hop, newest; Span partial; } Tile;
/* A two's complement integer, with the lowest limb first. */
typedef struct { uint64_t limbs[LIMBS]; } Wide;

static int declined;
static Output merged_partials, suffixes, new_cell, new_dump;
static Tile tiles[MAX_TILES], *first_tile[MAX_SLOTS], *end_tile[MAX_SLOTS];

/* ---- bytes ---- */

static Span take(Span *in, int64_t size) {
    if (size < 0 || size > in->end - in->at) declined = 1, size = 0;
    in->at += size;
    return (Span){in->at - size, in->at};
}

static void put_bytes(Output *out, Span bytes) {
    Py_ssize_t size = bytes.end - bytes.at;
    if (size > out->data + MAX_BYTES - out->at) declined = 1, size = 0;
    memcpy(out->at, bytes.at, size);
    out->at += size;
}

static uint64_t read_fixed(Span *in, int size) {
    uint64_t number = 0;
    for (Span bytes = take(in, size); bytes.end > bytes.at;) number = number << 8 | *--bytes.end;
    return number;
}

static void put_fixed(Output *out, uint64_t number, int size) {
    if (size > out->data + MAX_BYTES - out->at) declined = 1, size = 0;
    for (; size--; number >>= 8) *out->at++ = (uint8_t)number;
}

static int compare_bytes(Span a, Span b) {
    Py_ssize_t a_size = a.end - a.at, b_size = b.end - b.at;
    int order = memcmp(a.at, b.at, a_size < b_size ? a_size : b_size);
    return order ? order : (a_size > b_size) - (a_size < b_size);
}

/* ---- integers ---- */

static Wide widen(int64_t number) {
    Wide wide = {{(uint64_t)number}};
    for (int i = 1; i < LIMBS; i++) wide.limbs[i] = number < 0 ? UINT64_MAX : 0;
    return wide;
}

/* Continues the number with zeros below, and with its sign above. */
static uint64_t limb(const Wide *number, int index) {
    return index < 0 ? 0 : index < LIMBS ? number->limbs[index] : -(number->limbs[LIMBS - 1] >> 63);
}

static int bit_length(const Wide *number) {
    for (int i = LIMBS; i--;) {
        uint64_t bits = number->limbs[i] ^ limb(number, LIMBS);
        if (bits) return 64 * i + 64 - __builtin_clzll(bits);
    }
    return 0;
}

/* Returns -1 for zero. */
static int trailing_zeros(const Wide *number) {
    for (int i = 0; i < LIMBS; i++)
        if (number->limbs[i]) return 64 * i + __builtin_ctzll(number->limbs[i]);
    return -1;
}

/* Multiplies by 2 ** exponent, which may be negative. */
static Wide scale(Wide number, int64_t exponent) {
    if (bit_length(&number) + exponent > MAX_BITS) declined = 1, exponent = 0;
    int bits = (int)(exponent & 63), whole_limbs = (int)((exponent - bits) / 64);
    Wide result;
    for (int i = 0; i < LIMBS; i++) {
        result.limbs[i] = limb(&number, i - whole_limbs) << bits;
        if (bits) result.limbs[i] |= limb(&number, i - whole_limbs - 1) >> (64 - bits);
    }
    return result;
}

static Wide add_wide(Wide a, Wide b) {
    for (int i = 0, carry = 0; i < LIMBS; i++) {
        a.limbs[i] += b.limbs[i] + carry;
        carry = carry ? a.limbs[i] <= b.limbs[i] : a.limbs[i] < b.limbs[i];
    }
    return a;
}

static Wide read_wide(Span *in) {
    int tag = (int)read_fixed(in, 1), size = tag - SIZE_TAG_BASE;
    if (size < 0) return widen(tag - INLINE_BIAS);
    Span bytes = take(in, size);
    if (!size || 8 * size > MAX_BITS) declined = 1;
    if (declined) return widen(0);
    uint8_t sign = bytes.end[-1] >> 7 ? 0xFF : 0;
    Wide number = widen(sign ? -1 : 0);
    for (int i = 0; i < size; i++) number.limbs[i / 8] ^= (uint64_t)(bytes.at[i] ^ sign) << i % 8 * 8;
    return number;
}

static void put_wide(Output *out, Wide number) {
    int size = bit_length(&number) / 8 + 1;
    if (size == 1 && (int64_t)number.limbs[0] >= -INLINE_BIAS) {
        put_fixed(out, number.limbs[0] + INLINE_BIAS, 1);
        return;
    }
    put_fixed(out, SIZE_TAG_BASE + size, 1);
    for (int i = 0; size > 0; i++, size -= 8) put_fixed(out, number.limbs[i], size < 8 ? size : 8);
}

static int64_t read_int(Span *in, int max_bits) {
    if (in->at < in->end && *in->at < SIZE_TAG_BASE) return *in->at++ - INLINE_BIAS;
    Wide number = read_wide(in);
    if (bit_length(&number) > max_bits) declined = 1;
    return declined ? 0 : (int64_t)number.limbs[0];
}

/* A negative size marks a collection that has overflowed. */
static int64_t read_size(Span *in) {
    int64_t size = read_int(in, 31);
    if (size < 0) declined = 1;
    return declined ? 0 : size;
}

static void put_int(Output *out, int64_t number) { put_wide(out, widen(number)); }

static void skip_int(Span *in) {
    int size = (int)read_fixed(in, 1) - SIZE_TAG_BASE;
    if (!size || 8 * size > MAX_BITS) declined = 1;
    if (size > 0) take(in, size);
}

static void expect_zero(Span *in) {
    if (read_fixed(in, 1) != INLINE_BIAS) declined = 1;
}

/* ---- tagged values, and the events of `first` and `last` ---- */

static Span read_value(Span *in) {
    const uint8_t *start = in->at;
    switch (read_fixed(in, 1)) {
    case 'n': case 'T': case 'F': break;
    case 'i': skip_int(in); break;
    case 'f': take(in, 8); break;
    case 's': case 'b': take(in, read_size(in)); break;
    default: declined = 1;
    }
    return (Span){start, in->at};
}

static int is_null(Span value) { return read_fixed(&value, 1) == 'n'; }

static int compare_ints(int64_t a, int64_t b) { return (a > b) - (a < b); }

/* Null is lowest. Only values with the same bytes compare as equal. */
static int compare_values(Span a, Span b) {
    int a_tag = (int)read_fixed(&a, 1), b_tag = (int)read_fixed(&b, 1);
    if (a_tag == 'n' || b_tag == 'n') return (b_tag == 'n') - (a_tag == 'n');
    if (a.at == a.end && b.at == b.end) return a_tag - b_tag; /* booleans */
    if (a_tag != b_tag) declined = 1;
    if (a_tag == 'i') return compare_ints(read_int(&a, 63), read_int(&b, 63));
    if (a_tag == 'f') {
        union { uint64_t bits; double value; } x = {read_fixed(&a, 8)}, y = {read_fixed(&b, 8)};
        if (isnan(x.value) || isnan(y.value) || (x.value == y.value && x.bits != y.bits)) declined = 1;
        return (x.value > y.value) - (x.value < y.value);
    }
    skip_int(&a), skip_int(&b);
    return compare_bytes(a, b); /* UTF-8 sorts like its code points */
}

static Span read_event(Span *in) {
    const uint8_t *start = in->at;
    take(in, 16), read_value(in);
    /* A window of events stores a failure, or a value with its group, as a list. */
    int64_t count = 1;
    if (in->at < in->end && *in->at == 'l') take(in, 1), count = read_size(in);
    while (count-- && !declined) read_value(in);
    return (Span){start, in->at};
}

static int compare_events(Span a, Span b) {
    int order = 0;
    for (int i = 0; i < 2 && !order; i++) order = compare_ints(read_fixed(&a, 8), read_fixed(&b, 8));
    for (int i = 0; i < 2 && !order; i++) order = compare_values(read_value(&a), read_value(&b));
    return order;
}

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

/* ---- the dump ---- */

#define NO_HOP INT64_MAX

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

static int64_t segment_start(const Slot *slot, int64_t hop) {
    return hop - (hop % slot->segment + slot->segment) % slot->segment;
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

typedef struct { const Slot *layout; int size, members[MAX_SLOTS]; } Group;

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

static void pack_shifted(const Group *group); /* in native_cells.h */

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

static PyObject *to_bytes(const Output *buffer) {
    return PyBytes_FromStringAndSize((const char *)buffer->data, buffer->at - buffer->data);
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
