/* The steps before and after FAISS's scan, like Clusters.choose and best_rows in
 * training/package/candidates. NumPy needs a hundred small calls, which take longer than the scan. */

#pragma once

#include "values.h"

/* ---- a heap, since only the first few of a sorted list are needed ---- */

typedef struct { double score; int64_t number; } Ranked;

static int is_better(Ranked a, Ranked b) { return (a.score > b.score) | ((a.score == b.score) & (a.number < b.number)); }

static void sift_down(Ranked *heap, Py_ssize_t size, Py_ssize_t at) {
    Ranked moved = heap[at];
    for (Py_ssize_t child; (child = 2 * at + 1) < size; heap[at] = heap[child], at = child) {
        if (child + 1 < size) child += is_better(heap[child + 1], heap[child]);
        if (!is_better(heap[child], moved)) break;
    }
    heap[at] = moved;
}

static void heapify(Ranked *heap, Py_ssize_t size) {
    for (Py_ssize_t at = size / 2; at--;) sift_down(heap, size, at);
}

static Ranked pop_best(Ranked *heap, Py_ssize_t *size) {
    Ranked best = heap[0];
    heap[0] = heap[--*size];
    return sift_down(heap, *size, 0), best;
}

/* ---- exact scores ---- */

#define LANES 4
#define ROWS_AHEAD 8
#define FLOATS_PER_CACHE_LINE 16

/* Adds in the same order as exact_scores. */
static float inner_product(const float *a, const float *b, Py_ssize_t width) {
    double sums[LANES] = {0};
    Py_ssize_t i = 0;
    for (; i + LANES <= width; i += LANES)
        for (int lane = 0; lane < LANES; lane++) sums[lane] += (double)a[i + lane] * b[i + lane];
    for (; i < width; i++) sums[0] += (double)a[i] * b[i];
    return (float)((sums[0] + sums[1]) + (sums[2] + sums[3]));
}

/* Returns the best rows as int64 bytes, and a list of their scores. */
FUNCTION(best_rows) {
    const float *vectors, *vector;
    const int64_t *rows;
    Py_ssize_t matrix_bytes, row_bytes, vector_bytes, count;
    if (!PyArg_ParseTuple(arguments, "y#y#y#n", &vectors, &matrix_bytes, &rows, &row_bytes, &vector, &vector_bytes, &count)) return NULL;
    Py_ssize_t size = row_bytes / 8, width = vector_bytes / 4, total = width ? matrix_bytes / 4 / width : 0;
    for (Py_ssize_t i = 0; i < size; i++)
        if (rows[i] < 0 || rows[i] >= total) return fail("no such row"), NULL;
    Ranked *heap = PyMem_Calloc(size, sizeof *heap);
    if (!heap) return PyErr_NoMemory();
    for (Py_ssize_t i = 0; i < size; i++) {
        /* The rows are scattered over a matrix that is far larger than the CPU cache. */
        for (Py_ssize_t j = 0; i + ROWS_AHEAD < size && j <= width; j += FLOATS_PER_CACHE_LINE)
            __builtin_prefetch(vectors + rows[i + ROWS_AHEAD] * width + j);
        heap[i] = (Ranked){inner_product(vectors + rows[i] * width, vector, width), rows[i]};
    }
    heapify(heap, size);
    count = Py_MAX(0, Py_MIN(count, size));
    PyObject *numbers = PyBytes_FromStringAndSize(NULL, count * 8), *scores = PyList_New(count);
    for (Py_ssize_t i = 0; numbers && scores && i < count; i++) {
        Ranked best = pop_best(heap, &size);
        memcpy(PyBytes_AsString(numbers) + i * 8, &best.number, 8);
        PyObject *score = PyFloat_FromDouble(best.score);
        if (!score || PyList_SetItem(scores, i, score)) Py_CLEAR(scores);
    }
    PyMem_Free(heap);
    return Py_BuildValue("NN", numbers, scores);
}

/* ---- the clusters to scan ---- */

typedef struct { double mean, deviation, size; } Cluster;

/* Both match clusters.py. */
#define BISECTIONS 4
#define MAX_DEVIATIONS 6

static double count_above(Cluster cluster, double score) {
    if (score - cluster.mean >= MAX_DEVIATIONS * cluster.deviation) return 0;
    double z = (score - cluster.mean) / cluster.deviation;
    return cluster.size / (1 + exp(z * (1.6 + 0.07 * z * z)));
}

static double total_above(const Cluster *clusters, Py_ssize_t total, double score) {
    double sum = 0;
    for (Py_ssize_t i = 0; i < total; i++) sum += count_above(clusters[i], score);
    return sum;
}

/* Estimates the lowest score of the `count` nearest items. `heap` is scratch space. */
static double lowest_score(const Cluster *clusters, Py_ssize_t total, double count, Ranked *heap) {
    double low = 0, high = -INFINITY, items = 0;
    for (Py_ssize_t i = 0; i < total; i++) {
        heap[i] = (Ranked){clusters[i].mean, i};
        if (clusters[i].size) high = Py_MAX(high, clusters[i].mean + 4 * clusters[i].deviation);
    }
    heapify(heap, total);
    for (Py_ssize_t size = total; size && items < 2 * count;) {
        Ranked best = pop_best(heap, &size);
        low = best.score, items += clusters[best.number].size;
    }
    for (int step = 0; step < BISECTIONS; step++) {
        double middle = (low + high) / 2;
        if (total_above(clusters, total, middle) > count) low = middle;
        else high = middle;
    }
    return low;
}

/* Returns the clusters as int64 bytes, and their centers' scores as float32 bytes. */
FUNCTION(choose_clusters) {
    const float *centers, *covariance, *spreads, *vector;
    const int64_t *sizes;
    Py_ssize_t center_bytes, covariance_bytes, spread_bytes, size_bytes, vector_bytes, size = 0, chosen = 0;
    double count, min_items, risk, variance = 0;
    if (!PyArg_ParseTuple(arguments, "y#y#y#y#y#ddd", &centers, &center_bytes, &covariance, &covariance_bytes, &spreads,
                          &spread_bytes, &sizes, &size_bytes, &vector, &vector_bytes, &count, &min_items, &risk))
        return NULL;
    Py_ssize_t width = vector_bytes / 4, total = spread_bytes / 4;
    if (center_bytes != total * width * 4 || covariance_bytes != width * width * 4 || size_bytes != total * 8)
        return fail("the arrays do not fit the clusters"), NULL;
    Cluster *clusters = PyMem_Malloc(total * (sizeof(Cluster) + sizeof(Ranked) + sizeof(int64_t) + sizeof(float)));
    if (!clusters) return PyErr_NoMemory();
    Ranked *heap = (Ranked *)(clusters + total);
    int64_t *numbers = (int64_t *)(heap + total);
    float *means = (float *)(numbers + total);

    for (Py_ssize_t i = 0; i < width; i++) variance += (double)vector[i] * inner_product(covariance + i * width, vector, width);
    double deviation = sqrt(fabs(variance));
    for (Py_ssize_t i = 0; i < total; i++)
        clusters[i] = (Cluster){inner_product(centers + i * width, vector, width), spreads[i] * deviation + 1e-30, sizes[i]};
    double low = lowest_score(clusters, total, count, heap), expected = total_above(clusters, total, low);
    for (Py_ssize_t i = 0; i < total; i++)
        if (sizes[i] > 0) heap[size++] = (Ranked){(clusters[i].mean - low) / clusters[i].deviation, i};
    heapify(heap, size);
    for (double remaining = expected, items = 0; size && (items < min_items || remaining >= risk * expected); chosen++) {
        Cluster best = clusters[numbers[chosen] = pop_best(heap, &size).number];
        means[chosen] = (float)best.mean, items += best.size;
        remaining = fmax(0, remaining - count_above(best, low));
    }
    PyObject *result = Py_BuildValue("y#y#", numbers, chosen * 8, means, chosen * 4);
    return PyMem_Free(clusters), result;
}
