// The floor: the least that a machine must spend on a replicated, durable and linearizable SET and GET. It is no database.
//
//   floor NODE NODES FIRST_PORT PORT_STEP INTERVAL_US LOG
//
// Node n takes Redis clients on 127.0.0.1 at FIRST_PORT + n * PORT_STEP. Node 0 always leads, and takes its peers at FIRST_PORT + 1.
//
// 1. Each node gathers its clients' requests, and forwards them to the leader as one batch, at most once in INTERVAL_US.
// 2. The leader puts all batches into a round. It and the first followers, which make a majority, sync the round's writes.
// 3. The leader then announces the commit. The other followers get the writes only now, and sync them later.
// 4. Each node applies all writes to a hash table, and answers the clients of its own batches.
//
// A read waits for a round too, which shows that the leader still had a majority after the read began.
//
// Omitted: elections, recovery, checksums, snapshots, access and limits. The log is overwritten in a circle, and never read.
// Sending blocks, so the requests in flight must fit into the sockets' buffers. A node ends when it loses a peer.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

#define NODES_MAX 9
#define KEY_BYTES_MAX 32
#define WORDS_MAX 8
#define WORD_BYTES_MAX (1 << 20)
#define READ_BYTES (64 << 10)
#define LOG_BYTES (64 << 20)
#define BUCKETS (1 << 16)
#define LATE_SYNC_US 10000
#define CLIENT (-1)

typedef struct {
    char *start;
    size_t length, capacity;
} Bytes;

typedef struct {
    const char *start;
    size_t length;
} Slice;

// The connection to a client or to a peer.
typedef struct Link {
    int socket;
    // The node at the other end, or CLIENT.
    int peer;
    Bytes input, output;
    struct Link *next_unsent;
} Link;

// A request of this node's clients that is not answered yet.
typedef struct {
    // NULL if the client has left.
    Link *client;
    uint64_t batch;
    enum { SET, GET, EXISTS, UNKNOWN } command;
    uint8_t key_length;
    char key[KEY_BYTES_MAX];
} Request;

// A write in a batch, a round or the log. Its key and value follow.
typedef struct {
    uint16_t origin, key_length;
    uint32_t value_length;
} Write;

// A message between nodes. Its writes follow. `batch` is the newest batch of the follower that the message covers.
typedef struct {
    enum { FORWARD, REPLICATE, SYNCED, COMMITTED } kind;
    uint32_t length;
    uint64_t batch;
} Message;

// A key and its value in the hash table.
typedef struct Row {
    struct Row *next;
    uint32_t key_length, value_length;
    char bytes[];
} Row;

static int self, node_count, epoll, log_file;
static Link *peers[NODES_MAX], *unsent;
static Row *buckets[BUCKETS];
static size_t log_end;
static int64_t interval_us, next_batch_us, next_late_sync_us;

// The requests in the order of their arrival, and how many bytes of them are answered.
static Bytes requests;
static size_t answered;
// The batch that is being gathered. The leader's also has the writes of the forwarded batches.
static Bytes gathered;
static uint64_t batch_number = 1;
static bool is_batch_due;
// The writes of the round in flight.
static Bytes round_writes;
// The leader's view: each node's newest batch that has arrived, and the newest in the round in flight.
static uint64_t arrived[NODES_MAX], replicated[NODES_MAX];
static int awaited_syncs;

static void require(bool holds, const char *what) {
    if (!holds) {
        fprintf(stderr, "floor: %s: %s\n", what, strerror(errno));
        exit(1);
    }
}

static int64_t clock_us(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

// Buffers

// Returns the place for `more` bytes behind the content.
static char *room_for(Bytes *bytes, size_t more) {
    if (bytes->capacity < bytes->length + more || !bytes->start) {
        bytes->capacity = bytes->capacity + bytes->length + more + 1;
        bytes->start = realloc(bytes->start, bytes->capacity);
        require(bytes->start, "allocating");
    }
    return bytes->start + bytes->length;
}

static void append(Bytes *bytes, const void *source, size_t length) {
    if (length) memcpy(room_for(bytes, length), source, length);
    bytes->length += length;
}

static void consume(Bytes *bytes, size_t length) {
    bytes->length -= length;
    if (length) memmove(bytes->start, bytes->start + length, bytes->length);
}

static Slice content(const Bytes *bytes) {
    return (Slice){bytes->start, bytes->length};
}

// Sending: each link gets one system call for all that a turn has queued.

static void queue(Link *link, const void *source, size_t length) {
    if (length && !link->output.length) {
        link->next_unsent = unsent;
        unsent = link;
    }
    append(&link->output, source, length);
}

static void queue_message(int node, int kind, uint64_t batch, Slice writes) {
    queue(peers[node], &(Message){kind, writes.length, batch}, sizeof(Message));
    queue(peers[node], writes.start, writes.length);
}

static void send_queued(void) {
    for (; unsent; unsent = unsent->next_unsent) {
        // If this fails, the next read of the socket fails too, and closes the link.
        send(unsent->socket, unsent->output.start, unsent->output.length, 0);
        unsent->output.length = 0;
    }
}

// The log and the hash table

// The file is filled first, because a sync is cheaper if it need not extend the file.
static void create_log(const char *path) {
    static const char page[4096];
    log_file = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    require(log_file >= 0, path);
    for (int pages = LOG_BYTES / sizeof page; pages; pages--) require(write(log_file, page, sizeof page) == sizeof page, path);
    require(fsync(log_file) == 0, path);
}

static void log_writes(Slice writes, bool must_sync) {
    if (!writes.length) return;
    if (log_end + writes.length > LOG_BYTES) log_end = 0;
    require(pwrite(log_file, writes.start, writes.length, log_end) == (ssize_t)writes.length, "writing the log");
    log_end += writes.length;
    if (!must_sync && clock_us() < next_late_sync_us) return;
    require(fdatasync(log_file) == 0, "syncing the log");
    next_late_sync_us = clock_us() + LATE_SYNC_US;
}

// The pointer to the key's row, or else the NULL at the end of its bucket.
static Row **find(const char *key, size_t length) {
    uint32_t hash = 0;
    for (size_t index = 0; index < length; index++) hash = 31 * hash + (unsigned char)key[index];
    Row **place = &buckets[hash % BUCKETS];
    while (*place && ((*place)->key_length != length || memcmp((*place)->bytes, key, length))) place = &(*place)->next;
    return place;
}

static void store(Write write, const char *key_and_value) {
    Row **place = find(key_and_value, write.key_length);
    Row *next = *place ? (*place)->next : NULL;
    size_t length = write.key_length + write.value_length;
    *place = realloc(*place, sizeof(Row) + length);
    require(*place, "allocating");
    **place = (Row){next, write.key_length, write.value_length};
    memcpy((*place)->bytes, key_and_value, length);
}

// Applying and answering

static void answer(const Request *request) {
    if (!request->client) return;
    Row *row = request->command == GET || request->command == EXISTS ? *find(request->key, request->key_length) : NULL;
    if (request->command == GET && row) {
        char head[16];
        queue(request->client, head, snprintf(head, sizeof head, "$%u\r\n", row->value_length));
        queue(request->client, row->bytes + row->key_length, row->value_length);
        queue(request->client, "\r\n", 2);
        return;
    }
    const char *replies[] = {
        [SET] = "+OK\r\n", [GET] = "$-1\r\n", [EXISTS] = row ? ":1\r\n" : ":0\r\n", [UNKNOWN] = "-ERR unknown command\r\n"};
    queue(request->client, replies[request->command], strlen(replies[request->command]));
}

// Answers the requests of the batches up to `batch`, but stops after the first SET.
static void answer_through_next_set(uint64_t batch) {
    while (answered < requests.length) {
        const Request *request = (const Request *)(requests.start + answered);
        if (request->batch > batch) return;
        answer(request);
        answered += sizeof(Request);
        if (request->command == SET) return;
    }
}

// A node's own writes come in the order of its requests. So each read is answered before a later write of its connection is stored.
static void apply(Slice writes, uint64_t own_batch) {
    for (size_t offset = 0; offset < writes.length;) {
        Write write;
        memcpy(&write, writes.start + offset, sizeof write);
        if (write.origin == self) answer_through_next_set(own_batch);
        store(write, writes.start + offset + sizeof write);
        offset += sizeof write + write.key_length + write.value_length;
    }
    answer_through_next_set(own_batch);
    consume(&requests, answered);
    answered = 0;
}

// Replication

static bool syncs_before_commit(int node) {
    return 2 * node <= node_count;
}

static void commit_round(void) {
    for (int node = 1; node < node_count; node++) {
        queue_message(node, COMMITTED, replicated[node], syncs_before_commit(node) ? (Slice){0} : content(&round_writes));
    }
    apply(content(&round_writes), replicated[0]);
}

static void begin_round(void) {
    Bytes recycled = {round_writes.start, 0, round_writes.capacity};
    round_writes = gathered;
    gathered = recycled;
    arrived[0] = batch_number;
    memcpy(replicated, arrived, sizeof arrived);
    awaited_syncs = node_count / 2;
    for (int node = 1; node <= awaited_syncs; node++) queue_message(node, REPLICATE, 0, content(&round_writes));
    // The followers sync while the leader does.
    send_queued();
    log_writes(content(&round_writes), true);
    if (!awaited_syncs) commit_round();
}

static void close_batch(void) {
    is_batch_due = false;
    next_batch_us = clock_us() + interval_us;
    if (self == 0) {
        begin_round();
    } else {
        queue_message(0, FORWARD, batch_number, content(&gathered));
        gathered.length = 0;
    }
    batch_number++;
}

// Handles the message at the start of `input`. Returns its length, or 0 if it is incomplete.
static ssize_t on_message(int node, Slice input) {
    Message message;
    if (input.length < sizeof message) return 0;
    memcpy(&message, input.start, sizeof message);
    if (input.length - sizeof message < message.length) return 0;
    Slice writes = {input.start + sizeof message, message.length};
    switch (message.kind) {
    case FORWARD:
        append(&gathered, writes.start, writes.length);
        arrived[node] = message.batch;
        is_batch_due = true;
        break;
    case REPLICATE:
        round_writes.length = 0;
        append(&round_writes, writes.start, writes.length);
        log_writes(writes, true);
        queue_message(0, SYNCED, 0, (Slice){0});
        break;
    case SYNCED:
        if (--awaited_syncs == 0) commit_round();
        break;
    case COMMITTED:
        log_writes(writes, false);
        apply(syncs_before_commit(self) ? content(&round_writes) : writes, message.batch);
        break;
    }
    return sizeof message + message.length;
}

// Clients

enum { INCOMPLETE = -1, MALFORMED = -2 };

// Parses a line such as "*3\r\n" at `*offset`, and moves the offset behind it.
static long parse_length(Slice input, size_t *offset, char mark, long max) {
    if (*offset >= input.length) return INCOMPLETE;
    if (input.start[*offset] != mark) return MALFORMED;
    long length = 0;
    for (size_t index = *offset + 1; index + 1 < input.length; index++) {
        char digit = input.start[index];
        if (digit == '\r') {
            *offset = index + 2;
            return length;
        }
        length = 10 * length + (digit - '0');
        if (digit < '0' || digit > '9' || length > max) return MALFORMED;
    }
    return INCOMPLETE;
}

static bool is_word(Slice word, const char *text) {
    return word.length == strlen(text) && !strncasecmp(word.start, text, word.length);
}

static void accept_request(Link *client, const Slice *words, long count) {
    Request request = {.client = client, .batch = batch_number, .command = UNKNOWN};
    if (count >= 2 && words[1].length <= KEY_BYTES_MAX) {
        request.key_length = words[1].length;
        memcpy(request.key, words[1].start, words[1].length);
        if (count == 3 && is_word(words[0], "SET")) request.command = SET;
        else if (count == 2 && is_word(words[0], "GET")) request.command = GET;
        // The generator asks this before it measures reads.
        else if (count == 2 && is_word(words[0], "EXISTS")) request.command = EXISTS;
    }
    if (request.command == SET) {
        append(&gathered, &(Write){self, words[1].length, words[2].length}, sizeof(Write));
        append(&gathered, words[1].start, words[1].length);
        append(&gathered, words[2].start, words[2].length);
    }
    append(&requests, &request, sizeof request);
    is_batch_due = true;
}

// Handles the command at the start of `input`. Returns its length, 0 if it is incomplete, or MALFORMED.
static ssize_t on_command(Link *client, Slice input) {
    Slice words[WORDS_MAX];
    size_t offset = 0;
    long count = parse_length(input, &offset, '*', WORDS_MAX);
    if (count < 0) return count == INCOMPLETE ? 0 : MALFORMED;
    for (long index = 0; index < count; index++) {
        long length = parse_length(input, &offset, '$', WORD_BYTES_MAX);
        if (length < 0) return length == INCOMPLETE ? 0 : MALFORMED;
        words[index] = (Slice){input.start + offset, length};
        offset += length + 2;
    }
    if (offset > input.length) return 0;
    accept_request(client, words, count);
    return offset;
}

// Sockets

static Link *open_link(int socket, int peer) {
    Link *link = calloc(1, sizeof(Link));
    require(socket >= 0 && link, "opening a connection");
    link->socket = socket;
    link->peer = peer;
    int yes = 1;
    setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = link};
    require(epoll_ctl(epoll, EPOLL_CTL_ADD, socket, &event) == 0, "watching a socket");
    return link;
}

static void close_link(Link *link) {
    if (link->peer != CLIENT) exit(0);
    // After this, neither the unsent links nor a request point to the link.
    send_queued();
    for (size_t offset = 0; offset < requests.length; offset += sizeof(Request)) {
        Request *request = (Request *)(requests.start + offset);
        if (request->client == link) request->client = NULL;
    }
    close(link->socket);
    free(link->input.start);
    free(link->output.start);
    free(link);
}

static void on_readable(Link *link) {
    ssize_t length = recv(link->socket, room_for(&link->input, READ_BYTES), READ_BYTES, 0);
    if (length <= 0) {
        close_link(link);
        return;
    }
    link->input.length += length;
    size_t handled = 0;
    while (length > 0) {
        Slice rest = {link->input.start + handled, link->input.length - handled};
        length = link->peer == CLIENT ? on_command(link, rest) : on_message(link->peer, rest);
        if (length > 0) handled += length;
    }
    consume(&link->input, handled);
    if (length == MALFORMED) close_link(link);
}

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static int listen_at(int port) {
    struct sockaddr_in address = loopback(port);
    int listener = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    require(bind(listener, (struct sockaddr *)&address, sizeof address) == 0 && listen(listener, SOMAXCONN) == 0, "listening");
    return listener;
}

// Each follower begins with one byte, its number.
static void await_followers(int port) {
    int listener = listen_at(port);
    for (int missing = node_count - 1; missing; missing--) {
        int socket = accept(listener, NULL, NULL);
        uint8_t node;
        require(recv(socket, &node, 1, 0) == 1 && node > 0 && node < node_count && !peers[node], "meeting a follower");
        peers[node] = open_link(socket, node);
    }
    close(listener);
}

static void join_leader(int port) {
    struct sockaddr_in address = loopback(port);
    while (!peers[0]) {
        int attempt = socket(AF_INET, SOCK_STREAM, 0);
        if (connect(attempt, (struct sockaddr *)&address, sizeof address) == 0) {
            peers[0] = open_link(attempt, 0);
        } else {
            close(attempt);
            usleep(20000);
        }
    }
    queue(peers[0], &(uint8_t){self}, 1);
    send_queued();
}

// The leader has one round in flight at a time.
static bool may_close_batch(void) {
    return is_batch_due && !awaited_syncs;
}

static void turn(Link *listener) {
    struct epoll_event events[128];
    int64_t left_us = next_batch_us - clock_us();
    struct timespec left = left_us > 0 ? (struct timespec){left_us / 1000000, left_us % 1000000 * 1000} : (struct timespec){0};
    int count = epoll_pwait2(epoll, events, sizeof events / sizeof *events, may_close_batch() ? &left : NULL, NULL);
    require(count >= 0 || errno == EINTR, "waiting");
    for (int index = 0; index < count; index++) {
        Link *link = events[index].data.ptr;
        if (link == listener) open_link(accept(listener->socket, NULL, NULL), CLIENT);
        else on_readable(link);
    }
    if (may_close_batch() && clock_us() >= next_batch_us) close_batch();
    send_queued();
}

int main(int argc, char **argv) {
    if (argc == 7) {
        self = atoi(argv[1]);
        node_count = atoi(argv[2]);
    }
    if (self < 0 || self >= node_count || node_count > NODES_MAX) {
        fprintf(stderr, "usage: floor NODE NODES FIRST_PORT PORT_STEP INTERVAL_US LOG, with NODE < NODES <= %d\n", NODES_MAX);
        return 2;
    }
    int first_port = atoi(argv[3]), port_step = atoi(argv[4]);
    interval_us = atoi(argv[5]);
    signal(SIGPIPE, SIG_IGN);
    create_log(argv[6]);
    epoll = epoll_create1(0);
    if (self == 0) await_followers(first_port + 1);
    else join_leader(first_port + 1);
    Link *listener = open_link(listen_at(first_port + self * port_step), CLIENT);
    for (;;) turn(listener);
}
