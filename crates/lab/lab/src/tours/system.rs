//! The tours of the classic systems.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "rpc",
        scenario: "reply_lost_and_server_restarts",
        title: "A call is sent twice and takes effect once",
        place: 0,
        captions: &[
            at(
                "n1 executes call 1.1",
                "The server writes the effect and the result to its disk, in one record. Its answer will be lost.",
            ),
            at(
                "repeats call 1.1",
                "The client cannot tell a lost call from a lost answer. It can only ask again, under the same name.",
            ),
            at(
                "in its table",
                "The server has restarted meanwhile, but its table is as durable as the effect. It sends the old result.",
            ),
        ],
        next: "Play “At most once cannot tell”: with the table in memory, the server can only refuse the call.",
    },
    Tour {
        row: "gfs",
        scenario: "the_lease_of_the_primary_expires",
        title: "The primary is cut off, and its replica goes stale",
        place: 0,
        captions: &[
            at(
                "n2 chooses offset 0",
                "The primary chooses the offset, and the secondary writes the record there too. The master sees no data.",
            ),
            at(
                "n1 has no answer from n2",
                "n2 may have taken the new version without being heard. So the master offers a further one, to n3 alone.",
            ),
            at(
                "n4 stores a copy",
                "The chunk has two replicas again. That of n2 has an old version, and no longer counts.",
            ),
            at("r2 is appended", "The client has repeated its append until a primary answered."),
        ],
        next: "Play “Replicas differ”: an append that fails leaves a duplicate on one replica, and padding on the other.",
    },
    Tour {
        row: "bigtable",
        scenario: "a_tablet_server_dies",
        title: "A tablet outlives its server",
        place: 0,
        captions: &[
            at(
                "n2 logs t1",
                "A write goes to the commit log first. The log is in the file system, and not on the server.",
            ),
            at(
                "n2 stores an SSTable",
                "A full memtable is written as an SSTable. The log up to there is not needed any more.",
            ),
            at(
                "The lock of n4 expires",
                "The master does not know whether n4 is dead. It knows that n4 has stopped serving by now.",
            ),
            at(
                "n3 loads tablet 0",
                "No data moves from n4. The SSTable and the rest of the log are all that the tablet was.",
            ),
        ],
        next: "Play “A slow clock makes two servers”: a lock is only as good as the clock of its holder.",
    },
    Tour {
        row: "mapreduce",
        scenario: "a_worker_dies_with_its_map_output",
        title: "A finished task has to run again",
        place: 0,
        captions: &[
            at(
                "n4 has run map 2",
                "The output of a map task stays on its worker until a reduce task fetches it.",
            ),
            at(
                "takes n4 for dead",
                "That output is gone with n4. The master does not recover it; it has the task run again.",
            ),
            at(
                "the file of reduce 1",
                "The same input gives the same output, so the file shows nothing of the failure.",
            ),
        ],
        next: "Play “A straggler gets a backup”: running a task twice also helps against a worker that is only slow.",
    },
    Tour {
        row: "task_scheduler",
        scenario: "a_worker_pauses",
        title: "A task runs twice and takes effect once",
        place: 0,
        captions: &[
            at(
                "The lease of task 1 expires",
                "The scheduler cannot tell a paused worker from a dead one. It must try again.",
            ),
            at(
                "n2 sees token 2",
                "The second attempt shows its token before it runs. From here on the first one cannot write.",
            ),
            at(
                "n2 refuses token 1",
                "n3 has resumed, and knows nothing of its pause. The store stops it.",
            ),
        ],
        next: "Play “The report is lost”: the first attempt has written, and only the read keeps the second from writing too.",
    },
    Tour {
        row: "replicated_log",
        scenario: "the_old_leader_truncates",
        title: "Epochs show where two logs diverge",
        place: 0,
        captions: &[
            at(
                "The high watermark rises to 1",
                "The next fetch of the follower shows that it has v1. Every in-sync replica has it now, so it is committed.",
            ),
            at(
                "n1 elects n3",
                "The controller compares no logs. Any in-sync replica has all that is committed. v2 is only at n2, and was \
                 never acknowledged. A new epoch begins: a numbered period with one leader.",
            ),
            at(
                "It drops v2",
                "The fetch of n2 says that its log has two records, the last of epoch 1. In the log of n3, epoch 1 ends after \
                 one record. So n2 knows exactly what to drop.",
            ),
        ],
        next: "Play “An unclean election”: a replica that is not in sync leads, and an acknowledged record is lost.",
    },
    Tour {
        row: "distributed_cache",
        scenario: "a_thundering_herd",
        title: "Many readers miss, and one loads",
        place: 0,
        captions: &[
            at(
                "gets the lease",
                "The first reader that misses gets a lease: the right to load the value and to set it.",
            ),
            at(
                "has to wait",
                "The other readers miss too, but they do not go to the database. It gets one read, however many there are.",
            ),
            at("A hit", "When they ask again, the value is there."),
        ],
        next: "Play “A stale set is refused”: the same lease keeps an old value out of the cache.",
    },
    Tour {
        row: "resilience",
        scenario: "the_breaker_opens",
        title: "A circuit breaker opens and closes",
        place: 0,
        captions: &[
            at(
                "The breaker for n1 opens",
                "Two calls in a row have timed out. The caller stops calling this server.",
            ),
            at(
                "rejects call 3",
                "This call fails immediately. Its user does not wait for a timeout, and the server gets no load.",
            ),
            at(
                "half open",
                "After the cool-down, one call may find out whether the server is back.",
            ),
            at("The breaker for n1 closes", "The probe has succeeded, so all calls pass again."),
        ],
        next: "Play “A retry storm”: without a breaker, a short stall makes every call fail.",
    },
    Tour {
        row: "rate_limiters",
        scenario: "a_burst_at_the_edge",
        title: "A fixed window admits too much at its edge",
        place: 0,
        captions: &[
            at(
                "admits request 1",
                "The limit is three requests in six ticks. This window ends after tick 11.",
            ),
            at("admits request 3", "The limit of this window is used up."),
            at(
                "admits request 4",
                "A new window has begun, and the counter is zero again. Each window keeps its limit, but four requests have \
                 passed in two ticks, and two more could.",
            ),
        ],
        next: "Play “A sliding log has no edge”: the same requests, and only three pass.",
    },
];
