------------------------------- MODULE Commit -------------------------------
(***************************************************************************)
(* The commit of a Redis transaction across shards: two-phase locking and  *)
(* two-phase commit, with the decision in the log of one participant.      *)
(*                                                                         *)
(* Each shard has one key, and every transaction uses all of them. A step  *)
(* of a shard's log is atomic, which is what Raft provides. Locks are in   *)
(* the leader's memory until they are prepared, so they can vanish at any  *)
(* time. No step has to happen, so a coordinator may die anywhere. What a  *)
(* shard has answered stays known, so requests may come late and often.    *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS Shards,
          Decider,   \* The shard whose log has the decisions.
          Writers,   \* Transactions that read each key and append their name to it,
          Readers,   \* and transactions that only read.
          Without    \* The name of a rule to leave out, or "".

VARIABLES value,     \* The key of each shard: the writers that it has applied.
          part,      \* The state of each transaction at each shard.
          seen,      \* What it has read there.
          decision,  \* The decider's record of each writer.
          verdicts   \* What the decider has told coordinators and participants.

vars == <<value, part, seen, decision, verdicts>>

\* A misspelt name would leave out nothing, and pass.
ASSUME Without \in {"", "abort_ends_the_lock", "all_prepare_first",
                    "asks_the_decider", "confirm_needs_the_lock",
                    "decide_needs_the_lock",
                    "forgets_only_when_all_have_applied",
                    "prepare_needs_the_lock", "prepared_locks_stay"}

Rule(name, condition) == Without = name \/ condition

Transactions == Writers \cup Readers
Others == Shards \ {Decider}

Set(t, s, state) == part' = [part EXCEPT ![t][s] = state]
Apply(t, s) == value' = [value EXCEPT ![s] = Append(seen[t][s], t)] /\ Set(t, s, "committed")

\* A prepared lock is in the log, so every later leader has it.
Holds(t, s) ==
    \/ part[t][s] = "locked"
    \/ part[t][s] = "prepared" /\ Without # "prepared_locks_stay"

\* Readers share a lock.
Lock(t, s) ==
    /\ part[t][s] = "none"
    /\ \A u \in Transactions : Holds(u, s) => t \in Readers /\ u \in Readers
    /\ Set(t, s, "locked")
    /\ seen' = [seen EXCEPT ![t][s] = value[s]]
    /\ UNCHANGED <<value, decision, verdicts>>

\* The lease ends, or the shard gets another leader.
LoseLock(t, s) ==
    /\ part[t][s] = "locked"
    /\ Set(t, s, "lost")
    /\ UNCHANGED <<value, seen, decision, verdicts>>

WasGrantedAll(t) == \A s \in Shards : part[t][s] # "none"

\* Each later request names the grant, and fails if that has ended.
StillHolds(rule, t, s) == part[t][s] = "locked" \/ (Without = rule /\ part[t][s] = "lost")

Confirm(t, s) ==
    /\ WasGrantedAll(t)
    /\ StillHolds("confirm_needs_the_lock", t, s)
    /\ Set(t, s, "confirmed")
    /\ UNCHANGED <<value, seen, decision, verdicts>>

Prepare(t, s) ==
    /\ WasGrantedAll(t)
    /\ StillHolds("prepare_needs_the_lock", t, s)
    /\ Set(t, s, "prepared")
    /\ UNCHANGED <<value, seen, decision, verdicts>>

\* The commit point. The coordinator may not know of an abort.
Decide(t) ==
    /\ Rule("all_prepare_first", \A s \in Others : part[t][s] \in {"prepared", "aborted"})
    /\ WasGrantedAll(t)
    /\ StillHolds("decide_needs_the_lock", t, Decider)
    /\ Apply(t, Decider)
    /\ decision' = [decision EXCEPT ![t] = "commit"]
    /\ verdicts' = verdicts \cup {<<t, "commit">>}
    /\ UNCHANGED seen

\* A participant that has waited too long asks. No decision means abort.
Resolve(t) ==
    /\ decision[t] = "none"
    /\ verdicts' = verdicts \cup {<<t, "abort">>}
    /\ WasGrantedAll(t)
    /\ IF part[t][Decider] = "locked" /\ Without # "abort_ends_the_lock"
       THEN Set(t, Decider, "aborted") ELSE UNCHANGED part
    /\ UNCHANGED <<value, seen, decision>>

Finish(t, s) ==
    /\ part[t][s] = "prepared"
    /\ \/ <<t, "commit">> \in verdicts /\ Apply(t, s)
       \/ Rule("asks_the_decider", <<t, "abort">> \in verdicts) /\ Set(t, s, "aborted") /\ UNCHANGED value
    /\ UNCHANGED <<seen, decision, verdicts>>

Forget(t) ==
    /\ decision[t] = "commit"
    /\ Rule("forgets_only_when_all_have_applied", \A s \in Others : part[t][s] = "committed")
    /\ decision' = [decision EXCEPT ![t] = "none"]
    /\ UNCHANGED <<value, part, seen, verdicts>>

Init ==
    /\ value = [s \in Shards |-> <<>>]
    /\ part = [t \in Transactions |-> [s \in Shards |-> "none"]]
    /\ seen = [t \in Transactions |-> [s \in Shards |-> <<>>]]
    /\ decision = [t \in Writers |-> "none"]
    /\ verdicts = {}

Next ==
    \/ \E t \in Transactions : \E s \in Shards : Lock(t, s) \/ LoseLock(t, s)
    \/ \E t \in Readers : \E s \in Shards : Confirm(t, s)
    \/ \E t \in Writers :
          \/ Decide(t) \/ Resolve(t) \/ Forget(t)
          \/ \E s \in Others : Prepare(t, s) \/ Finish(t, s)

-----------------------------------------------------------------------------
IsCommitted(t) == <<t, "commit">> \in verdicts
IsAnswered(t) == IsCommitted(t) \/ \A s \in Shards : part[t][s] = "confirmed"

\* Every shard has the writes of a committed transaction, or is bound to apply them.
Atomicity ==
    \A t \in Writers : \A s \in Shards :
        IF IsCommitted(t) THEN part[t][s] \in {"prepared", "committed"} ELSE part[t][s] # "committed"

\* The decider's key gives the order. Each answer shows one point of it, in all shards.
Serializability ==
    \A t \in Transactions : IsAnswered(t) => \A s \in Shards : seen[t][s] = seen[t][Decider]

NoLostWrite ==
    \A t \in Writers : \A s \in Shards :
        part[t][s] = "committed" => \E i \in 1..Len(value[s]) : value[s][i] = t
=============================================================================
