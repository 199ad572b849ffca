/* HTTP/1.1 load generator: one thread, N keep-alive connections, at most one request in flight on each.
 *
 *   load HOST PORT CONNECTIONS SECONDS REQUEST_FILE [RATE SEED [WORDS]]  ->  one JSON object on stdout
 *
 * Without RATE the loop is closed: each answer is followed by the next request, for SECONDS. With RATE it is
 * open: RATE x SECONDS requests are due at random times (Poisson, from SEED), even if others are unanswered.
 * Requests wait while all connections are busy, and latency counts from the due time. With WORDS the answers
 * are streams, which are whole if they contain "word" so many times; the times between words are measured.
 * So is the delay of a word that ends in its time of sending: 32 bits of monotonic µs, in the hex digits a to p.
 *
 * REQUEST_FILE holds complete requests (head and body), each after a line with its length in bytes;
 * connections send them in turn. Latencies are stored exactly (one uint32 of µs per request) and sorted at the
 * end. An empty line says that all connections are open; from then on SIGTERM ends a run early and prints the
 * results so far. */
#include <arpa/inet.h>
#include <fcntl.h>
#include <math.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define MAX_SAMPLES (1u << 24)
#define BUFFER 65536
#define WORD "word"
#define LEVEL "\"degradation\":{\"level\":"
#define LAST_CHUNK "0\r\n\r\n"
#define PATIENCE_US 30000000u /* without any answer, once all requests of an open loop fell due */

typedef struct {
    int fd, busy, is_full;    /* is_full: the send buffer is full */
    const char *rest;         /* the unsent part of the request */
    size_t unsent;
    size_t got, want, held;   /* bytes received; bytes of the whole response, once known; bytes in the buffer */
    int status, chunked;
    size_t words, matched;    /* of the stream so far; characters of the next word */
    uint64_t started, sent, last_word;
    char in[BUFFER];
} Connection;

static struct { char *bytes; size_t length; } *requests;
static size_t request_count, next_request;
static struct sockaddr_in address;
static int poller;

typedef struct { uint32_t *us; size_t count; } Samples;
static Samples latencies, first_words, gaps, delays;
static size_t errors, reconnects, expected_words, whole, degraded;
static uint64_t answered; /* time of the last answer */
static volatile sig_atomic_t stopped;

/* Open loop: the total number of requests (0: closed loop), the number started, the due time of the next one
 * (µs), and a ring of idle connections. */
static size_t due_count, begun, idle_first, idle_count, connection_count;
static double rate, due;
static Connection **idle;

static uint64_t now_us(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000u + (uint64_t)t.tv_nsec / 1000u;
}

static void die(const char *what) {
    perror(what);
    exit(1);
}

static void add(Samples *samples, uint64_t us) {
    if (!samples->us) samples->us = malloc(sizeof *samples->us * MAX_SAMPLES);
    if (samples->count < MAX_SAMPLES) samples->us[samples->count++] = (uint32_t)us;
}

static void stop(int number) {
    (void)number;
    stopped = 1;
}

static void load_requests(const char *path) {
    FILE *file = fopen(path, "rb");
    if (!file) die(path);
    size_t length;
    while (fscanf(file, "%zu", &length) == 1 && fgetc(file) == '\n') {
        requests = realloc(requests, (request_count + 1) * sizeof *requests);
        requests[request_count].bytes = malloc(length);
        requests[request_count].length = length;
        if (fread(requests[request_count++].bytes, 1, length, file) != length) die(path);
    }
    fclose(file);
    if (!request_count) die("no request in the file");
}

/* Sends as much as the socket accepts; a broken connection is detected when reading. */
static void send_rest(Connection *c) {
    while (c->unsent) {
        ssize_t n = send(c->fd, c->rest, c->unsent, MSG_NOSIGNAL);
        if (n < 0) break;
        c->rest += n;
        c->unsent -= (size_t)n;
    }
    int is_full = c->unsent > 0;
    if (is_full == c->is_full) return;
    c->is_full = is_full;
    struct epoll_event event = {.events = is_full ? EPOLLIN | EPOLLOUT : EPOLLIN, .data.ptr = c};
    epoll_ctl(poller, EPOLL_CTL_MOD, c->fd, &event);
}

static void begin(Connection *c, uint64_t started) {
    size_t i = next_request++ % request_count;
    c->got = c->want = c->held = c->words = c->matched = 0;
    c->busy = 1;
    c->sent = now_us();
    c->started = started;
    c->rest = requests[i].bytes;
    c->unsent = requests[i].length;
    send_rest(c);
}

static int is_due(void) {
    return begun < due_count && (uint64_t)due <= now_us();
}

static void begin_due(Connection *c) {
    uint64_t at = (uint64_t)due;
    begun++;
    due += -log(1 - drand48()) / rate * 1e6;
    begin(c, at);
}

static void go_on(Connection *c) {
    c->busy = 0;
    if (!due_count) begin(c, now_us());
    else if (is_due()) begin_due(c);
    else idle[(idle_first + idle_count++) % connection_count] = c;
}

static void connect_again(Connection *c) {
    int one = 1;
    c->fd = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(c->fd, (struct sockaddr *)&address, sizeof address)) die("connect");
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    fcntl(c->fd, F_SETFL, O_NONBLOCK);
    c->is_full = 0;
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = c};
    epoll_ctl(poller, EPOLL_CTL_ADD, c->fd, &event);
}

/* A server may close an idle connection; if a request was pending, that is an error. */
static void reopen(Connection *c) {
    close(c->fd);
    connect_again(c);
    if (!c->busy) return;
    errors++;
    reconnects++;
    go_on(c);
}

static void parse_head(Connection *c) {
    c->in[c->got] = 0;
    char *body = strstr(c->in, "\r\n\r\n");
    if (!body) return;
    c->status = atoi(c->in + 9);
    size_t length = 0;
    c->chunked = 0;
    for (char *line = strstr(c->in, "\r\n"); line && line < body; line = strstr(line + 2, "\r\n"))
        if (!strncasecmp(line + 2, "content-length:", 15)) length = strtoul(line + 17, NULL, 10);
        else if (!strncasecmp(line + 2, "transfer-encoding: chunked", 26)) c->chunked = 1;
    c->want = (size_t)(body - c->in) + 4 + length;
}

/* A chunked response ends with an empty chunk; the servers send no trailers. */
static int complete(const Connection *c) {
    const size_t last = sizeof LAST_CHUNK - 1;
    if (!c->want) return 0;
    if (!c->chunked) return c->got >= c->want;
    return c->got >= c->want + last && !memcmp(c->in + c->held - last, LAST_CHUNK, last);
}

/* Only the end of a body is needed. */
static void make_room(Connection *c) {
    const size_t last = sizeof LAST_CHUNK - 1;
    if (!c->want || c->held < BUFFER / 2) return;
    memmove(c->in, c->in + c->held - last, last);
    c->held = last;
}

static void note_delay(const char *stamp, size_t size, uint64_t now) {
    uint32_t sent = 0;
    for (size_t i = 0; i < 8; i++) {
        if (i == size || stamp[i] < 'a' || stamp[i] > 'p') return;
        sent = sent << 4 | (uint32_t)(stamp[i] - 'a');
    }
    add(&delays, (uint32_t)now - sent);
}

static void note_words(Connection *c, const char *data, size_t size) {
    uint64_t now = now_us();
    for (size_t i = 0; i < size; i++) {
        c->matched = data[i] == WORD[c->matched] ? c->matched + 1 : data[i] == WORD[0];
        if (c->matched < sizeof WORD - 1) continue;
        c->matched = 0;
        note_delay(data + i + 1, size - i - 1, now);
        if (c->words++) add(&gaps, now - c->last_word);
        else add(&first_words, now - c->sent);
        c->last_word = now;
    }
}

static void on_readable(Connection *c) {
    ssize_t n = recv(c->fd, c->in + c->held, BUFFER - 1 - c->held, 0);
    if (n <= 0) {
        reopen(c);
        return;
    }
    if (expected_words) note_words(c, c->in + c->held, (size_t)n);
    c->got += (size_t)n;
    c->held += (size_t)n;
    if (!c->want) parse_head(c);
    if (!complete(c)) {
        make_room(c);
        return;
    }
    if (c->unsent) { /* answered before the request was complete: the connection cannot be reused */
        reopen(c);
        return;
    }
    if (c->status != 200) errors++;
    else whole += c->words == expected_words;
    c->in[c->held] = 0;
    const char *level = strstr(c->in, LEVEL);
    degraded += level && level[sizeof LEVEL - 1] != '0';
    answered = now_us();
    add(&latencies, answered - c->started);
    go_on(c);
}

static void look(int timeout_ms) {
    struct epoll_event ready[256];
    int count = epoll_wait(poller, ready, 256, timeout_ms);
    for (int i = 0; i < count; i++) {
        Connection *c = ready[i].data.ptr;
        if (!c) continue; /* the timer */
        if (ready[i].events & EPOLLOUT) send_rest(c);
        if (ready[i].events & ~(uint32_t)EPOLLOUT) on_readable(c);
    }
}

/* Sleeps until an answer arrives or the next request is due; spinning would take CPU from the server. */
static void open_loop(uint64_t end) {
    int timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = NULL};
    epoll_ctl(poller, EPOLL_CTL_ADD, timer, &event);
    while (!stopped && latencies.count + reconnects < due_count) {
        if (now_us() > (answered > end ? answered : end) + PATIENCE_US) break;
        while (idle_count && is_due()) {
            Connection *c = idle[idle_first];
            idle_first = (idle_first + 1) % connection_count;
            idle_count--;
            begin_due(c);
        }
        uint64_t at = idle_count && begun < due_count ? (uint64_t)due : 0; /* 0 disarms the timer */
        struct itimerspec next = {.it_value = {(time_t)(at / 1000000u), (long)(at % 1000000u) * 1000}};
        timerfd_settime(timer, TFD_TIMER_ABSTIME, &next, NULL);
        look(100);
    }
    if (!stopped) errors += due_count - latencies.count - reconnects; /* never answered */
}

static int by_value(const void *a, const void *b) {
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

static uint32_t quantile(const Samples *sorted, double q) {
    return sorted->count ? sorted->us[(size_t)(q * (double)(sorted->count - 1))] : 0;
}

static void print_quantiles(const char *name, Samples *samples) {
    qsort(samples->us, samples->count, sizeof *samples->us, by_value);
    printf(",\"%sp50_us\":%u,\"%sp90_us\":%u,\"%sp95_us\":%u,\"%sp99_us\":%u,\"%smax_us\":%u", name,
           quantile(samples, 0.5), name, quantile(samples, 0.9), name, quantile(samples, 0.95), name,
           quantile(samples, 0.99), name, quantile(samples, 1.0));
}

int main(int argc, char **argv) {
    if (argc != 6 && argc != 8 && argc != 9) {
        fprintf(stderr, "usage: load HOST PORT CONNECTIONS SECONDS REQUEST_FILE [RATE SEED [WORDS]]\n");
        return 2;
    }
    connection_count = (size_t)atoi(argv[3]);
    double duration = atof(argv[4]);
    address = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons((uint16_t)atoi(argv[2]))};
    if (inet_pton(AF_INET, argv[1], &address.sin_addr) != 1) die("host");
    load_requests(argv[5]);
    signal(SIGTERM, stop);
    poller = epoll_create1(0);
    idle = calloc(connection_count, sizeof *idle);
    Connection *all = calloc(connection_count, sizeof *all);
    for (size_t i = 0; i < connection_count; i++) connect_again(&all[i]);
    puts("");
    fflush(stdout);
    uint64_t start = now_us(), end = start + (uint64_t)(duration * 1e6);
    if (argc > 6) {
        rate = atof(argv[6]);
        due_count = (size_t)llround(rate * duration);
        srand48(atol(argv[7]));
        due = (double)start;
    }
    if (argc > 8) expected_words = strtoul(argv[8], NULL, 10);
    for (size_t i = 0; i < connection_count; i++) go_on(&all[i]);
    if (due_count) open_loop(end);
    else while (!stopped && now_us() < end) look(100);
    double seconds = (double)(now_us() - start) / 1e6;
    printf("{\"connections\":%zu,\"seconds\":%.3f,\"requests\":%zu,\"errors\":%zu,\"reconnects\":%zu,\"requests_per_s\":%.1f",
           connection_count, seconds, latencies.count, errors, reconnects, (double)latencies.count / seconds);
    printf(",\"degraded\":%zu", degraded);
    print_quantiles("", &latencies);
    if (expected_words) {
        printf(",\"whole\":%zu", whole);
        print_quantiles("first_", &first_words);
        print_quantiles("gap_", &gaps);
        print_quantiles("delay_", &delays);
    }
    puts("}");
    return 0;
}
