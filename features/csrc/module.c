/* The steps of a prediction that take Python and NumPy the longest. The modules that call them have
 * the same steps in Python, and say what the arguments are: keys.py and online/reader.py in
 * features, and columns.py and runtimes/trees.py in training/package. The headers are compiled
 * with this file, so that their small functions are inlined. It uses the limited API, so one
 * build fits all versions of Python. */

#include "bytes.h"
#include "caching.h"
#include "cells.h"
#include "gathering.h"
#include "nearest.h"
#include "reader.h"
#include "requests.h"
#include "states.h"

/* Rows that are traversed together: their values stay in the CPU cache, and so does each tree. */
#define TOGETHER 64
/* More rows keep no other thread of the process waiting. */
#define MANY 32
/* Deeper trees are rarely balanced, so that looking for the leaf pays off. */
#define DEEP 10

/* ---- rows of Python numbers to float32 ---- */

static int to_float(PyObject *value, float *found) {
    if (value == Py_None) {
        *found = NAN;
        return 0;
    }
    double number = PyFloat_AsDouble(value);
    if (number == -1.0 && PyErr_Occurred()) return -1;
    *found = to_float32(number);
    return 0;
}

static int fill_row(PyObject *row, float *found, Py_ssize_t width) {
    int is_list = PyList_Check(row);
    if (!is_list && !PyTuple_Check(row)) {
        PyErr_SetString(PyExc_TypeError, "a row is neither a list nor a tuple");
        return -1;
    }
    if ((is_list ? PyList_Size(row) : PyTuple_Size(row)) != width) {
        PyErr_SetString(PyExc_ValueError, "the rows differ in length");
        return -1;
    }
    for (Py_ssize_t i = 0; i < width; i++)
        if (to_float(is_list ? PyList_GetItem(row, i) : PyTuple_GetItem(row, i), found + i)) return -1;
    return 0;
}

static PyObject *fill(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *rows, *given;
    Py_buffer matrix;
    if (!PyArg_ParseTuple(args, "O!O", &PyList_Type, &rows, &given)) return NULL;
    if (PyObject_GetBuffer(given, &matrix, PyBUF_WRITABLE)) return NULL;
    Py_ssize_t count = PyList_Size(rows);
    Py_ssize_t width = count ? matrix.len / count / (Py_ssize_t)sizeof(float) : 0;
    int failed = 0;
    for (Py_ssize_t i = 0; i < count && !failed; i++)
        failed = fill_row(PyList_GetItem(rows, i), (float *)matrix.buf + i * width, width);
    PyBuffer_Release(&matrix);
    if (failed) return NULL;
    Py_RETURN_NONE;
}

/* ---- the features of a row that Python builds ---- */

static int put(PyObject *list, Py_ssize_t place, PyObject *item) {
    Py_INCREF(item);
    return PyList_SetItem(list, place, item);
}

static PyObject *split(PyObject *module, PyObject *args) {
    (void)module;
    PyObject *pairs, *places;
    if (!PyArg_ParseTuple(args, "O!O!", &PyList_Type, &pairs, &PyTuple_Type, &places)) return NULL;
    Py_ssize_t count = PyTuple_Size(places);
    PyObject *values = PyList_New(count), *states = PyList_New(count);
    int failed = !values || !states;
    for (Py_ssize_t i = 0; i < count && !failed; i++) {
        PyObject *pair = PyList_GetItem(pairs, PyLong_AsSsize_t(PyTuple_GetItem(places, i)));
        PyObject *value = pair ? PyTuple_GetItem(pair, 0) : NULL;
        PyObject *state = value ? PyTuple_GetItem(pair, 1) : NULL;
        failed = !state || put(values, i, value) || put(states, i, state);
    }
    PyObject *both = failed ? NULL : PyTuple_Pack(2, values, states);
    Py_XDECREF(values);
    Py_XDECREF(states);
    return both;
}

/* ---- trees ---- */

typedef struct {
    int32_t column, left;
    float split, score;
} Node;

typedef struct {
    int32_t column, codes, width;
    uint8_t *rights;
} Choice;

typedef struct {
    PyObject_HEAD
    Node *nodes;
    Choice *choices;
    float *base;
    Py_ssize_t count, choice_count;
    int roots, depth, parts, is_logistic, highest;
} Trees;

static void trees_free(PyObject *object) {
    Trees *self = (Trees *)object;
    for (Py_ssize_t i = 0; self->choices && i < self->choice_count; i++) PyMem_Free(self->choices[i].rights);
    PyMem_Free(self->choices);
    PyMem_Free(self->nodes);
    PyMem_Free(self->base);
    PyTypeObject *type = Py_TYPE(object);
    PyObject_Free(object);
    Py_DECREF(type);
}

static int take_nodes(Trees *self, Py_buffer *column, Py_buffer *left, Py_buffer *split, Py_buffer *score) {
    Py_ssize_t count = self->count = column->len / (Py_ssize_t)sizeof(int32_t);
    if (count < 1 || left->len != column->len || split->len != column->len || score->len != column->len ||
        self->roots < 1 || self->roots > count || self->parts < 1 || self->roots % self->parts) {
        PyErr_SetString(PyExc_ValueError, "the arrays of the trees do not fit together");
        return -1;
    }
    /* One node more than there are: whatever the file says, a step ends inside the array. */
    self->nodes = PyMem_Calloc(count + 1, sizeof(Node));
    if (!self->nodes) return PyErr_NoMemory(), -1;
    for (Py_ssize_t i = 0; i < count; i++) {
        Node *node = self->nodes + i;
        node->column = ((int32_t *)column->buf)[i];
        node->left = ((int32_t *)left->buf)[i];
        node->split = ((float *)split->buf)[i];
        node->score = ((float *)score->buf)[i];
        if (node->left < 0 || node->left >= count || node->column < 0) {
            PyErr_SetString(PyExc_ValueError, "a node leads out of its tree");
            return -1;
        }
        if (node->column > self->highest) self->highest = node->column;
    }
    return 0;
}

static int take_choices(Trees *self, PyObject *given) {
    self->choice_count = PyList_Size(given);
    self->choices = PyMem_Calloc(self->choice_count + 1, sizeof(Choice));
    if (!self->choices) return PyErr_NoMemory(), -1;
    for (Py_ssize_t i = 0; i < self->choice_count; i++) {
        Choice *choice = self->choices + i;
        const char *rights;
        Py_ssize_t size;
        if (!PyArg_ParseTuple(PyList_GetItem(given, i), "iiiy#", &choice->column, &choice->codes, &choice->width,
                              &rights, &size))
            return -1;
        if (choice->column < 0 || choice->codes < 1 || choice->width < 1 ||
            size != (Py_ssize_t)choice->codes * choice->width) {
            PyErr_SetString(PyExc_ValueError, "a table of categories does not fit");
            return -1;
        }
        choice->rights = PyMem_Malloc(size);
        if (!choice->rights) return PyErr_NoMemory(), -1;
        memcpy(choice->rights, rights, size);
    }
    return 0;
}

static PyObject *trees_new(PyTypeObject *type, PyObject *args, PyObject *names) {
    (void)names;
    Py_buffer column, left, split, score, base;
    PyObject *choices;
    int roots, depth, is_logistic;
    if (!PyArg_ParseTuple(args, "y*y*y*y*y*iipO!", &column, &left, &split, &score, &base, &roots, &depth,
                          &is_logistic, &PyList_Type, &choices))
        return NULL;
    allocfunc allocate = (allocfunc)PyType_GetSlot(type, Py_tp_alloc);
    Trees *self = (Trees *)allocate(type, 0);
    int failed = !self;
    if (!failed) {
        self->roots = roots;
        self->depth = depth;
        self->is_logistic = is_logistic;
        self->parts = (int)(base.len / (Py_ssize_t)sizeof(float));
        self->base = PyMem_Malloc(base.len + 1);
        failed = !self->base;
        if (failed) PyErr_NoMemory();
        else memcpy(self->base, base.buf, base.len);
        failed = failed || take_nodes(self, &column, &left, &split, &score) || take_choices(self, choices);
    }
    Py_buffer *taken[] = {&column, &left, &split, &score, &base};
    for (int i = 0; i < 5; i++) PyBuffer_Release(taken[i]);
    if (!failed) return (PyObject *)self;
    Py_XDECREF((PyObject *)self);
    return NULL;
}

/* The values that nodes compare; see compared_values in runtimes/trees.py. Returns -1 for an unknown code. */
static int ask(const Trees *self, const float *row, int columns, float *values) {
    for (int i = 0; i < columns; i++) {
        int is_missing = isnan(row[i]);
        values[i] = is_missing ? INFINITY : row[i];
        values[columns + i] = is_missing ? -INFINITY : row[i];
    }
    float *next = values + 2 * columns;
    *next++ = -INFINITY;
    for (Py_ssize_t i = 0; i < self->choice_count; i++) {
        const Choice *choice = self->choices + i;
        float code = row[choice->column];
        if (isnan(code)) code = (float)(choice->codes - 1);
        if (!(code > -1.0f && code < (float)choice->codes)) return -1;
        const uint8_t *rights = choice->rights + (size_t)(int32_t)code * choice->width;
        for (int j = 0; j < choice->width; j++) *next++ = (float)rights[j];
    }
    return 0;
}

static inline float leaf(const Trees *self, int root, const float *values) {
    const Node *nodes = self->nodes;
    int32_t at = root;
    for (int level = 0; level < self->depth; level++) {
        int32_t next = nodes[at].left + (values[nodes[at].column] >= nodes[at].split);
        if (next == at) break;
        at = next;
    }
    return nodes[at].score;
}

/* Descends one level at a time for TOGETHER rows, so that the processor overlaps their loads. */
static void add_leaves(const Trees *self, int root, const float *values, int width, float *totals) {
    const Node *nodes = self->nodes;
    int32_t at[TOGETHER];
    for (int i = 0; i < TOGETHER; i++) at[i] = root;
    for (int level = 0; level < self->depth; level++)
        for (int i = 0; i < TOGETHER; i++) {
            const Node *node = nodes + at[i];
            at[i] = node->left + (values[(size_t)i * width + node->column] >= node->split);
        }
    for (int i = 0; i < TOGETHER; i++) totals[i] += nodes[at[i]].score;
}

/* The same for one row and up to TOGETHER trees. */
static float add_trees(const Trees *self, int root, int count, const float *values, float total) {
    const Node *nodes = self->nodes;
    int32_t at[TOGETHER];
    for (int i = 0; i < count; i++) at[i] = root + i;
    for (int level = 0; level < self->depth; level++)
        for (int i = 0; i < count; i++) at[i] = nodes[at[i]].left + (values[nodes[at[i]].column] >= nodes[at[i]].split);
    for (int i = 0; i < count; i++) total += nodes[at[i]].score;
    return total;
}

/* With the rounding of ONNX Runtime. */
static double logistic(float total) {
    float chance = 1.0f / (1.0f + (float)exp(-fabs((double)total)));
    return total < 0 ? fabsf(1.0f - chance) : chance;
}

static int score_rows(const Trees *self, const float *matrix, Py_ssize_t rows, int columns, float *values, int width,
                      double *found) {
    int each = self->roots / self->parts;
    for (Py_ssize_t start = 0; start < rows; start += TOGETHER) {
        int some = (int)(rows - start < TOGETHER ? rows - start : TOGETHER);
        for (int i = 0; i < some; i++)
            if (ask(self, matrix + (start + i) * columns, columns, values + (size_t)i * width)) return -1;
        for (int part = 0; part < self->parts; part++) {
            float totals[TOGETHER];
            /* The base first, then one tree after the other, as XGBoost does: another order rounds differently. */
            for (int i = 0; i < some; i++) totals[i] = self->base[part];
            int root = part * each, end = root + each;
            if (some == TOGETHER && self->depth <= DEEP)
                for (; root < end; root++) add_leaves(self, root, values, width, totals);
            for (; root < end && self->depth <= DEEP; root += TOGETHER)
                for (int i = 0; i < some; i++)
                    totals[i] = add_trees(self, root, Py_MIN(end - root, TOGETHER), values + (size_t)i * width, totals[i]);
            for (; root < end; root++)
                for (int i = 0; i < some; i++) totals[i] += leaf(self, root, values + (size_t)i * width);
            for (int i = 0; i < some; i++)
                found[(start + i) * self->parts + part] = self->is_logistic ? logistic(totals[i]) : totals[i];
        }
    }
    return 0;
}

static PyObject *trees_predict(Trees *self, PyObject *args) {
    Py_buffer matrix, found;
    PyObject *given, *scores;
    int columns, width;
    if (!PyArg_ParseTuple(args, "OiO", &given, &columns, &scores)) return NULL;
    if (PyObject_GetBuffer(given, &matrix, PyBUF_SIMPLE)) return NULL;
    if (PyObject_GetBuffer(scores, &found, PyBUF_WRITABLE)) return PyBuffer_Release(&matrix), NULL;
    Py_ssize_t rows = found.len / (Py_ssize_t)sizeof(double) / self->parts;
    float few[1024], *values = few;
    int failed = columns < 1 || matrix.len != rows * columns * (Py_ssize_t)sizeof(float);
    width = 2 * columns + 1;
    for (Py_ssize_t i = 0; i < self->choice_count; i++) {
        width += self->choices[i].width;
        failed = failed || self->choices[i].column >= columns;
    }
    failed = failed || self->highest >= width;
    if (failed) PyErr_SetString(PyExc_ValueError, "the matrix does not fit the trees");
    size_t size = (size_t)width * (rows < TOGETHER ? rows : TOGETHER);
    if (!failed && size > sizeof few / sizeof *few && !(values = PyMem_Malloc(size * sizeof(float)))) {
        PyErr_NoMemory();
        failed = 1;
    }
    if (!failed) {
        PyThreadState *state = rows > MANY ? PyEval_SaveThread() : NULL;
        failed = score_rows(self, matrix.buf, rows, columns, values, width, found.buf);
        if (state) PyEval_RestoreThread(state);
        if (failed) PyErr_SetString(PyExc_IndexError, "a code is not one of the column's categories");
    }
    if (values != few) PyMem_Free(values);
    PyBuffer_Release(&matrix);
    PyBuffer_Release(&found);
    if (failed) return NULL;
    Py_RETURN_NONE;
}

static PyMethodDef tree_methods[] = {
    {"predict", (PyCFunction)trees_predict, METH_VARARGS, "Writes the scores of a matrix to an array."},
    {NULL, NULL, 0, NULL},
};

static PyType_Slot tree_slots[] = {
    {Py_tp_doc, "Trees in the arrays of trees.safetensors."},
    {Py_tp_new, trees_new},
    {Py_tp_dealloc, trees_free},
    {Py_tp_methods, tree_methods},
    {0, NULL},
};

static PyType_Spec tree_spec = {"tondo.features.native.Trees", sizeof(Trees), 0, Py_TPFLAGS_DEFAULT,
                                tree_slots};

static PyMethodDef functions[] = {
    {"add_entries", add_entries, METH_VARARGS, "Adds entries to the cache, and returns its growth."},
    {"key", key, METH_VARARGS, "The key in these columns of a row as bytes, or None."},
    {"split", split, METH_VARARGS, "Parts chosen pairs of values and states into two lists."},
    {"merge_cells", merge_cells, METH_VARARGS, "Merges two tail cells, or returns None."},
    {"merge_states", merge_states, METH_VARARGS, "Merges two dumps into (cell, dump), or None."},
    {"encode_partial", encode_partial, METH_VARARGS, "A small partial as bytes, or None."},
    {"finish", finish, METH_VARARGS, "An entity's cells as a FinishedRow, or None."},
    {"plain_size", plain_size, METH_VARARGS, "The size of cells without future events, or -1."},
    {"look_up", look_up, METH_VARARGS, "The cache entries of rows, the misses, and the hit count."},
    {"gather", gather, METH_VARARGS, "The features of rows as a block."},
    {"block_values", block_values, METH_VARARGS, "A block's values as one list."},
    {"block_part", block_part, METH_VARARGS, "Some of a block's data, with its own objects."},
    {"block_matrix", block_matrix, METH_VARARGS, "Writes some of a block's outputs to a matrix."},
    {"choose_clusters", choose_clusters, METH_VARARGS, "The clusters that a search scans."},
    {"best_rows", best_rows, METH_VARARGS, "The rows nearest to a vector, and their scores."},
    {"request_rows", request_rows, METH_VARARGS, "A valid request's rows, or None."},
    {"fill", fill, METH_VARARGS, "Writes rows of numbers, bools and None to a float32 matrix."},
    {NULL, NULL, 0, NULL},
};

static int add_type(PyObject *module, const char *name, PyType_Spec *spec) {
    PyObject *type = PyType_FromSpec(spec);
    if (!type) return -1;
    int failed = PyModule_AddObjectRef(module, name, type);
    Py_DECREF(type);
    return failed;
}

static int start(PyObject *module) {
    if (start_values(module)) return -1;
    return add_type(module, "Trees", &tree_spec) ? -1 : add_type(module, "Reader", &reader_spec);
}

static PyModuleDef_Slot slots[] = {{Py_mod_exec, start}, {0, NULL}};

static struct PyModuleDef definition = {
    .m_base = PyModuleDef_HEAD_INIT, .m_name = "native", .m_methods = functions, .m_slots = slots};

PyMODINIT_FUNC PyInit_native(void) { return PyModuleDef_Init(&definition); }
