/* Reads and writes the integers and values of algebra/bytes.py.
 *
 * Anything unusual sets `declined`, which leaves the entity to Python: future events, NaN, very large
 * numbers or states, full collections and damaged data. Reads and writes stay within bounds after
 * that, so it is checked only in loops and at the end. The static state is protected by the GIL. */

#pragma once

#define Py_LIMITED_API 0x030E0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <float.h>
#include <math.h>
#include <stdint.h>
#include <string.h>

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "cells and blocks are little-endian");

#define MAX_BYTES (1 << 20)
#define INLINE_BIAS 64
#define SIZE_TAG_BASE 192
#define LIMBS 4
/* Two numbers with this many bits can be added without overflow. */
#define MAX_BITS (64 * LIMBS - 8)

typedef struct { const uint8_t *at, *end; } Span;
typedef struct { uint8_t *at, data[MAX_BYTES]; } Output;
/* A two's complement integer, with the lowest limb first. */
typedef struct { uint64_t limbs[LIMBS]; } Wide;

static int declined;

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

static inline uint64_t read_fixed(Span *in, int size) {
    uint64_t number = 0;
    Span bytes = take(in, size);
    if (bytes.at < bytes.end) memcpy(&number, bytes.at, size);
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
    memcpy(number.limbs, bytes.at, size);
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

static PyObject *to_bytes(const Output *buffer) {
    return PyBytes_FromStringAndSize((const char *)buffer->data, buffer->at - buffer->data);
}
