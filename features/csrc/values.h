/* Feature values without Python objects, and the type FinishedRow that holds an entity's values.
 *
 * Programs are tuples that Tondo's own Python code builds, so only their indexes are checked. */

#pragma once

#include "bytes.h"

#include <structmember.h>

/* Both match online/blocks.py. */
enum { IS_NONE, IS_BOOL, IS_INT, IS_FLOAT, IS_OBJECT };
enum { VALUE, EMPTY, ABSENT, EXPIRED, ERROR, STATES };

/* It owns its object. All zeros are a valid value. */
typedef struct {
    union { int64_t whole; double number; PyObject *object; };
    uint8_t type, state;
} Value;

typedef struct { PyObject_VAR_HEAD long long begins, ends; Value values[]; } FinishedRow;

#define NAMES(X)                                                                                   \
    X(value) X(empty) X(absent) X(expired) X(error) X(blobs) X(cells) X(slots) X(row) X(position)  \
    X(through) X(floor) X(fetched) X(expires) X(entities) X(request) X(rows) X(at) X(origin)       \
    X(until) X(size) X(read_number) X(receipt) X(stamps)
#define NAME_INDEX(name) NAME_##name,
#define NAME_TEXT(name) #name,
enum { NAMES(NAME_INDEX) NAME_COUNT };
/* Interned strings, of which the first are the states. */
static PyObject *names[NAME_COUNT];
static PyTypeObject *finished_row_type;

#define ITEM PyTuple_GetItem
#define INT_ITEM(tuple, index) to_time(ITEM(tuple, index))
#define FUNCTION(name) static PyObject *name(PyObject *Py_UNUSED(module), PyObject *arguments)

static int fail(const char *message) {
    if (!PyErr_Occurred()) PyErr_SetString(PyExc_ValueError, message);
    return -1;
}

/* Lets a waiting thread run now and then, so that a large request does not hold up the event loop.
 * Running Python code hands over the GIL, which merely releasing it for a moment would not. */
static PyObject *empty_code, *empty_globals;

static int share_gil(Py_ssize_t row) {
    if (row % 128 != 127) return 0;
    PyObject *result = PyErr_Occurred() ? NULL : PyEval_EvalCode(empty_code, empty_globals, empty_globals);
    return Py_XDECREF(result), result ? 0 : -1;
}

/* FOREVER does not fit into 64 bits, so this saturates. */
static int64_t to_time(PyObject *number) {
    int overflow = 0;
    int64_t time = number ? PyLong_AsLongLongAndOverflow(number, &overflow) : -1;
    return overflow > 0 ? INT64_MAX : overflow < 0 ? INT64_MIN : time;
}

/* A cached row reads eight attributes of each entry, and finding them by name would take a tenth of
 * a prediction's time. So the offsets of the entries' slots are kept; 0 is none. */
static PyTypeObject *entry_type;
static Py_ssize_t entry_offsets[NAME_COUNT];

static void set_entry_type(PyObject *type) {
    if (entry_type || !type || !PyType_Check(type)) return;
    entry_type = (PyTypeObject *)Py_NewRef(type);
    for (PyMemberDef *member = PyType_GetSlot(entry_type, Py_tp_members); member && member->name; member++)
        for (int i = 0; member->type == T_OBJECT_EX && i < NAME_COUNT; i++)
            if (!PyUnicode_CompareWithASCIIString(names[i], member->name)) entry_offsets[i] = member->offset;
}

static PyObject *attribute(PyObject *object, int name) {
    Py_ssize_t offset = Py_TYPE(object) == entry_type ? entry_offsets[name] : 0;
    PyObject *value = offset ? *(PyObject **)((char *)object + offset) : NULL;
    return value ? Py_NewRef(value) : PyObject_GetAttr(object, names[name]);
}

static int64_t time_attribute(PyObject *object, int name) {
    PyObject *number = attribute(object, name);
    int64_t time = to_time(number);
    Py_XDECREF(number);
    return time;
}

static int64_t add_times(int64_t a, int64_t b) {
    int64_t sum;
    return !__builtin_add_overflow(a, b, &sum) ? sum : b > 0 ? INT64_MAX : INT64_MIN;
}

static void set_value(Value *target, Value source) {
    if (source.type == IS_OBJECT) Py_INCREF(source.object);
    if (target->type == IS_OBJECT) Py_DECREF(target->object);
    *target = source;
}

static void clear_values(Value *values, Py_ssize_t count, int state) {
    while (count--) set_value(values++, (Value){.state = state});
}

static void set_object(Value *target, PyObject *object, int state) {
    Value value = {.state = state};
    int is_other = 0;
    if (PyFloat_CheckExact(object)) value.type = IS_FLOAT, value.number = PyFloat_AsDouble(object);
    else if (PyLong_CheckExact(object)) value.type = IS_INT, value.whole = PyLong_AsLongLongAndOverflow(object, &is_other);
    else if (PyBool_Check(object)) value.type = IS_BOOL, value.whole = object == Py_True;
    else is_other = object != Py_None;
    if (is_other) value.type = IS_OBJECT, value.object = object;
    set_value(target, value);
}

static PyObject *to_object(Value value) {
    switch (value.type) {
    case IS_BOOL: return PyBool_FromLong(value.whole != 0);
    case IS_INT: return PyLong_FromLongLong(value.whole);
    case IS_FLOAT: return PyFloat_FromDouble(value.number);
    default: return Py_NewRef(value.type == IS_OBJECT ? value.object : Py_None);
    }
}

/* Takes a (value, state) pair, or NULL after an exception. */
static int set_pair(Value *target, PyObject *pair) {
    PyObject *name = pair ? ITEM(pair, 1) : NULL;
    for (int state = 0; name && PyUnicode_Check(name) && state < STATES; state++)
        if (name == names[state] || !PyUnicode_Compare(name, names[state]))
            return set_object(target, ITEM(pair, 0), state), 0;
    return fail("expected a value and its state");
}

static int set_pairs(Value *values, Py_ssize_t count, PyObject *pairs) {
    if (!pairs || PyList_Size(pairs) != count) return fail("wrong number of values");
    for (Py_ssize_t i = 0; i < count; i++)
        if (set_pair(values + i, PyList_GetItem(pairs, i))) return -1;
    return 0;
}

/* ---- derived features, like DerivedEvaluator.value in online/reads/derived.py ---- */

enum { STEP_COMPUTE, STEP_FIELD, STEP_INPUTS, STEP_ERROR_TYPE };

/* Computes `values[index]` from the earlier values. `row` may be NULL. */
static int run_step(PyObject *step, Value *values, Py_ssize_t index, PyObject *row, PyObject *time) {
    PyObject *field = ITEM(step, STEP_FIELD), *inputs = ITEM(step, STEP_INPUTS);
    Py_ssize_t count = PyTuple_Size(inputs);
    PyObject *given = !row ? PyDict_New() : count ? PyDict_Copy(row) : Py_NewRef(row), *result = NULL;
    int states = 0;
    for (Py_ssize_t i = 0; given && i < count; i++) {
        int64_t source = INT_ITEM(ITEM(inputs, i), 1);
        PyObject *input = source >= 0 && source < index ? to_object(values[source]) : NULL;
        if (!input || PyDict_SetItem(given, ITEM(ITEM(inputs, i), 0), input)) Py_CLEAR(given);
        else states |= 1 << values[source].state;
        Py_XDECREF(input);
    }
    if (!given) return fail("a feature reads a later one");
    if (field != Py_None) result = PyObject_GetItem(given, field);
    else if (!(states & 1 << ERROR)) result = PyObject_CallFunctionObjArgs(ITEM(step, STEP_COMPUTE), given, time, NULL);
    Py_DECREF(given);
    if (!result) {
        if (PyErr_Occurred() && !PyErr_ExceptionMatches(ITEM(step, STEP_ERROR_TYPE))) return -1;
        PyErr_Clear();
        return clear_values(values + index, 1, ERROR), 0;
    }
    int null_state = states & 1 << EXPIRED ? EXPIRED : states & 1 << ABSENT && !(states & 1 << EMPTY) ? ABSENT : EMPTY;
    set_object(values + index, result, result == Py_None ? null_state : VALUE);
    Py_DECREF(result);
    return 0;
}

/* Computes the last values of `width`, one for each step. */
static int run_steps(PyObject *steps, Value *values, Py_ssize_t width, PyObject *row, PyObject *time) {
    Py_ssize_t count = PyTuple_Size(steps);
    if (count < 0 || count > width) return fail("too many derived features");
    for (Py_ssize_t i = 0; i < count; i++)
        if (run_step(ITEM(steps, i), values, width - count + i, row, time)) return -1;
    return 0;
}

/* ---- FinishedRow, like PythonRow in algebra/finishing.py ---- */

static FinishedRow *new_row(Py_ssize_t width, int64_t begins, int64_t ends) {
    if (width < 0) return fail("a row needs a list of values"), NULL;
    FinishedRow *row = (FinishedRow *)PyType_GenericAlloc(finished_row_type, width);
    if (row) row->begins = begins, row->ends = ends;
    return row;
}

/* Cached lists and maps have no cycles, so the garbage collector need not scan them. */
static PyObject *untracked(FinishedRow *row) {
    for (Py_ssize_t i = 0; row && i < row->ob_base.ob_size; i++) {
        if (row->values[i].type != IS_OBJECT) continue;
        PyObject *object = row->values[i].object;
        if (PyList_CheckExact(object) || PyDict_CheckExact(object)) PyObject_GC_UnTrack(object);
    }
    return (PyObject *)row;
}

static PyObject *row_new(PyTypeObject *Py_UNUSED(type), PyObject *arguments, PyObject *Py_UNUSED(keywords)) {
    PyObject *pairs, *begins, *ends;
    if (!PyArg_ParseTuple(arguments, "OO!O!", &pairs, &PyLong_Type, &begins, &PyLong_Type, &ends)) return NULL;
    FinishedRow *row = new_row(PyList_Size(pairs), to_time(begins), to_time(ends));
    if (row && set_pairs(row->values, row->ob_base.ob_size, pairs)) Py_CLEAR(row);
    return untracked(row);
}

static void row_free(FinishedRow *self) {
    PyObject *type = (PyObject *)Py_TYPE((PyObject *)self);
    clear_values(self->values, self->ob_base.ob_size, VALUE);
    PyObject_Free(self);
    Py_DECREF(type);
}

static PyObject *row_values(FinishedRow *self, void *Py_UNUSED(closure)) {
    PyObject *pairs = PyList_New(self->ob_base.ob_size);
    for (Py_ssize_t i = 0; pairs && i < self->ob_base.ob_size; i++) {
        PyObject *value = to_object(self->values[i]);
        PyObject *pair = value ? PyTuple_Pack(2, value, names[self->values[i].state]) : NULL;
        Py_XDECREF(value);
        if (!pair || PyList_SetItem(pairs, i, pair)) Py_CLEAR(pairs);
    }
    return pairs;
}

static PyObject *row_time(FinishedRow *self, void *is_end) { return PyLong_FromLongLong(is_end ? self->ends : self->begins); }

static PyGetSetDef row_properties[] = {
    {"values", (getter)row_values, NULL, NULL, NULL},
    {"begins", (getter)row_time, NULL, NULL, NULL},
    {"ends", (getter)row_time, NULL, NULL, "end"},
    {0},
};

static PyType_Slot row_slots[] = {{Py_tp_new, row_new}, {Py_tp_dealloc, row_free}, {Py_tp_getset, row_properties}, {0}};

static PyType_Spec row_spec = {"tondo.features.native.FinishedRow", sizeof(FinishedRow), sizeof(Value),
                               Py_TPFLAGS_DEFAULT, row_slots};

static int start_values(PyObject *module) {
    static const char *texts[] = {NAMES(NAME_TEXT)};
    for (int i = 0; i < NAME_COUNT; i++)
        if (!(names[i] = PyUnicode_InternFromString(texts[i]))) return -1;
    if (!(empty_code = Py_CompileString("None", "<tondo>", Py_eval_input)) || !(empty_globals = PyDict_New())) return -1;
    if (!finished_row_type) finished_row_type = (PyTypeObject *)PyType_FromSpec(&row_spec);
    return PyModule_AddObjectRef(module, "FinishedRow", (PyObject *)finished_row_type);
}
