-------------------------------- MODULE Raft --------------------------------
(***************************************************************************)
(* Raft as crates/base/raft runs it: with a disk apart from memory, nodes  *)
(* that lose their disk, and changes of members, single or joint.          *)
(*                                                                         *)
(* A message stays in the network once it has left. So it can arrive late, *)
(* often or never, and a node that counts votes or acknowledgements looks  *)
(* at the network instead of keeping a tally.                              *)
(*                                                                         *)
(* Omitted, since they only restrict or delay these steps: timers,         *)
(* pre-votes and leader transfer. Not covered: reads, snapshots, repeated  *)
(* proposals, and how a node finds out that it has lost its disk.          *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Nodes,
          FirstVoters,  \* The other nodes begin as learners.
          Nil,
          Without       \* The name of a rule to leave out, or "".

VARIABLES memory,     \* Each node's term, vote, log and incarnation.
          writes,     \* The states on their way to its disk, oldest first.
          disk,       \* What a restart finds.
          role,
          commit,
          newest,     \* The highest incarnation that it has ever had.
          requests,   \* The network: requests for votes,
          votes,      \* votes,
          appends,    \* what each leader offers,
          acks,       \* and acknowledgements.
          chosen      \* For the invariants: what each leader has committed.

network == <<requests, votes, appends, acks>>
vars == <<memory, writes, disk, role, commit, newest, requests, votes, appends, acks, chosen>>

Rule(name, condition) == Without = name \/ condition

Max(S) == CHOOSE x \in S : \A y \in S : y <= x
Prefix(log, length) == SubSeq(log, 1, length)
TermAt(log, i) == IF i = 0 THEN 0 ELSE log[i].term
LastTerm(log) == TermAt(log, Len(log))

-----------------------------------------------------------------------------
(* Members. A member is a node in one incarnation: <<node, incarnation>>.  *)
(* A node that has lost its disk is a stranger until an entry names it.    *)
(* A membership has those that it names, its voters, and during a joint    *)
(* change the outgoing voters. An entry's change is <<>> or <<membership>>.*)

Self(n) == <<n, memory[n].incarnation>>

Bootstrap == [named |-> {<<n, 0>> : n \in Nodes},
              voters |-> {<<n, 0>> : n \in FirstVoters},
              outgoing |-> {}]

Changes(log) == {i \in 1..Len(log) : log[i].change # <<>>}
LastChange(log) == Max(Changes(log) \cup {0})

\* A membership is in force as soon as it is in the log.
Membership(log) ==
    LET i == LastChange(log) IN IF i = 0 THEN Bootstrap ELSE log[i].change[1]

MajorityOf(voters, S) == 2 * Cardinality(S \cap voters) > Cardinality(voters)

IsQuorum(m, S) ==
    /\ MajorityOf(m.voters, S)
    /\ Rule("joint_needs_both", m.outgoing = {} \/ MajorityOf(m.outgoing, S))

\* The voters that these votes or acknowledgements speak for.
Senders(m, messages) ==
    {v \in m.voters \cup m.outgoing : \E x \in messages :
        /\ x.from[1] = v[1]
        /\ Rule("counts_only_named_incarnations", x.from[2] = v[2])}

-----------------------------------------------------------------------------
(* The disk. Votes, requests and acknowledgements leave only when the      *)
(* state that they speak of is durable. A leader's entries do not wait.    *)

Blank(incarnation) ==
    [term |-> 0, vote |-> Nil, log |-> <<>>, incarnation |-> incarnation, commit |-> 0]

Write(n, state) ==
    /\ memory' = [memory EXCEPT ![n] = state]
    /\ writes' = [writes EXCEPT ![n] = Append(@, state)]
    /\ UNCHANGED disk

\* Entries take the commit index to the disk with them.
WriteLog(n, log) == Write(n, [memory[n] EXCEPT !.log = log, !.commit = commit[n]])

\* What node n may say in state s. Only entries of the leader's own term are
\* ever counted, so only those are acknowledged here.
Announce(n, s) ==
    LET me == <<n, s.incarnation>>
        request == [from |-> n, term |-> s.term, lastTerm |-> LastTerm(s.log), length |-> Len(s.log)]
        ack == [from |-> me, term |-> s.term, length |-> Len(s.log)]
    IN /\ requests' = IF s.vote = n /\ s.term > disk[n].term THEN requests \cup {request} ELSE requests
       /\ votes' = IF s.vote # Nil THEN votes \cup {[from |-> me, to |-> s.vote, term |-> s.term]} ELSE votes
       /\ acks' = IF s.log # <<>> /\ LastTerm(s.log) = s.term
                  THEN {a \in acks : a.from # me \/ a.term # s.term \/ a.length > ack.length} \cup {ack}
                  ELSE acks

Sync(n) ==
    /\ writes[n] # <<>>
    /\ disk' = [disk EXCEPT ![n] = Head(writes[n])]
    /\ writes' = [writes EXCEPT ![n] = Tail(@)]
    /\ Announce(n, Head(writes[n]))
    /\ UNCHANGED <<memory, role, commit, newest, appends, chosen>>

\* This step exists only without its rule.
AnnounceEarly(n) ==
    /\ Without = "waits_for_the_disk"
    /\ Announce(n, memory[n])
    /\ UNCHANGED <<memory, writes, disk, role, commit, newest, appends, chosen>>

\* A change is appended only after the one before it is committed.
ImpliedCommit(log) == Max((Changes(log) \ {LastChange(log)}) \cup {0})

Boot(n, state) ==
    /\ memory' = [memory EXCEPT ![n] = state]
    /\ disk' = [disk EXCEPT ![n] = state]
    /\ writes' = [writes EXCEPT ![n] = <<>>]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ commit' = [commit EXCEPT ![n] = Max({state.commit, ImpliedCommit(state.log)})]
    /\ UNCHANGED <<requests, votes, appends, acks, chosen>>

Restart(n) == Boot(n, disk[n]) /\ UNCHANGED newest

Wipe(n) ==
    /\ Boot(n, Blank(newest[n] + 1))
    /\ newest' = [newest EXCEPT ![n] = @ + 1]

\* The node suspects that it has forgotten something. It keeps its log.
BeReborn(n) ==
    /\ Write(n, [memory[n] EXCEPT !.incarnation = newest[n] + 1])
    /\ newest' = [newest EXCEPT ![n] = @ + 1]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ UNCHANGED <<commit, requests, votes, appends, acks, chosen>>

-----------------------------------------------------------------------------
(* Elections.                                                              *)

\* Votes go to a node, whatever its incarnation. So a new incarnation must
\* be past every term in which an old one has campaigned. A learner may
\* campaign too, without counting itself.
MayCampaign(n) ==
    LET log == memory[n].log
        m == Membership(log)
    IN \/ Self(n) \in Membership(Prefix(log, commit[n])).named
       \/ Self(n) \in m.voters \cup m.outgoing
       \/ /\ Self(n) \in m.named
          /\ memory[n].incarnation = 0 \/ TermAt(log, LastChange(log)) < LastTerm(log)

Campaign(n) ==
    /\ role[n] # "leader"
    /\ Rule("strangers_do_not_campaign", MayCampaign(n))
    /\ Write(n, [memory[n] EXCEPT !.term = @ + 1, !.vote = n])
    /\ role' = [role EXCEPT ![n] = "candidate"]
    /\ UNCHANGED <<commit, newest, requests, votes, appends, acks, chosen>>

EnterTerm(n, term) ==
    /\ term > memory[n].term
    /\ \E r \in requests : r.term = term
    /\ Write(n, [memory[n] EXCEPT !.term = term, !.vote = Nil])
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ UNCHANGED <<commit, newest, requests, votes, appends, acks, chosen>>

IsUpToDate(r, log) ==
    \/ r.lastTerm > LastTerm(log)
    \/ r.lastTerm = LastTerm(log) /\ r.length >= Len(log)

Vote(n, candidate) ==
    /\ Rule("one_vote_a_term", memory[n].vote = Nil)
    /\ candidate # n
    /\ \E r \in requests :
          /\ r.from = candidate /\ r.term = memory[n].term
          /\ Rule("votes_for_logs_as_new", IsUpToDate(r, memory[n].log))
    /\ Write(n, [memory[n] EXCEPT !.vote = candidate])
    /\ UNCHANGED <<role, commit, newest, requests, votes, appends, acks, chosen>>

Entry(n, value, change) == [term |-> memory[n].term, value |-> value, change |-> change]

\* One offer stands for every message that the leader can make from its log.
Offer(n, log, index) == [from |-> Self(n), term |-> memory[n].term, log |-> log, commit |-> index]
OwnOffer(n) == Offer(n, memory[n].log, commit[n])

\* A leader opens its term with an empty entry.
Lead(n) ==
    /\ role[n] = "candidate"
    /\ disk[n].term = memory[n].term
    /\ LET m == Membership(memory[n].log)
           won == {v \in votes : v.to = n /\ v.term = memory[n].term}
           log == Append(memory[n].log, Entry(n, 0, <<>>))
       IN /\ IsQuorum(m, Senders(m, won))
          /\ WriteLog(n, log)
          /\ appends' = appends \cup {Offer(n, log, commit[n])}
    /\ role' = [role EXCEPT ![n] = "leader"]
    /\ UNCHANGED <<commit, newest, requests, votes, acks, chosen>>

StepDown(n) ==
    /\ role[n] # "follower"
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ UNCHANGED <<memory, writes, disk, commit, newest, requests, votes, appends, acks, chosen>>

-----------------------------------------------------------------------------
(* The leader.                                                             *)

Extend(n, entries) ==
    /\ role[n] = "leader"
    /\ WriteLog(n, memory[n].log \o entries)
    /\ appends' = (appends \ {OwnOffer(n)}) \cup {Offer(n, memory[n].log \o entries, commit[n])}
    /\ UNCHANGED <<role, commit, newest, requests, votes, acks, chosen>>

Propose(n, values) == Extend(n, [i \in 1..Len(values) |-> Entry(n, values[i], <<>>)])

MayFollow(old, new) ==
    /\ new.voters # {}
    /\ new.voters \subseteq old.named \cap new.named
    /\ IF old.outgoing # {} THEN new = [old EXCEPT !.outgoing = {}]
       ELSE \/ new.outgoing = old.voters
            \/ /\ new.outgoing = {}
               /\ Rule("moves_one_vote",
                       Cardinality((old.voters \ new.voters) \cup (new.voters \ old.voters)) <= 1)

Change(n, new) ==
    /\ role[n] = "leader"
    /\ Rule("one_change_at_a_time", commit[n] >= LastChange(memory[n].log))
    /\ Rule("commits_before_it_changes", TermAt(memory[n].log, commit[n]) = memory[n].term)
    /\ MayFollow(Membership(memory[n].log), new)
    /\ Extend(n, <<Entry(n, 0, <<new>>)>>)

\* The leader's own copy counts like any other: once it is durable.
Commit(n, i) ==
    /\ role[n] = "leader"
    /\ i > commit[n] /\ i <= Len(memory[n].log)
    /\ memory[n].log[i].term = memory[n].term
    /\ LET m == Membership(memory[n].log)
       IN IsQuorum(m, Senders(m, {a \in acks : a.term = memory[n].term /\ a.length >= i}))
    /\ commit' = [commit EXCEPT ![n] = i]
    /\ appends' = (appends \ {OwnOffer(n)}) \cup {Offer(n, memory[n].log, i)}
    /\ chosen' = {c \in chosen : c.term # memory[n].term}
                     \cup {[term |-> memory[n].term, log |-> Prefix(memory[n].log, i)]}
    /\ UNCHANGED <<memory, writes, disk, role, newest, requests, votes, acks>>

-----------------------------------------------------------------------------
(* The follower. It compares terms, never whole entries.                   *)

Offers(n) == IF role[n] = "follower" THEN {m \in appends : m.term = memory[n].term} ELSE {}

Matches(log, m, i) == i <= Len(log) /\ TermAt(log, i) = TermAt(m.log, i)

\* Takes the entries after `previous` up to `last`. The first of them is new.
Accept(n, m, previous, last) ==
    /\ previous < last /\ last <= Len(m.log) /\ previous <= Len(memory[n].log)
    /\ Rule("checks_the_previous_entry", Matches(memory[n].log, m, previous))
    /\ Rule("keeps_what_matches", ~Matches(memory[n].log, m, previous + 1))
    /\ WriteLog(n, Prefix(memory[n].log, previous) \o SubSeq(m.log, previous + 1, last))
    /\ UNCHANGED <<role, commit, newest, requests, votes, appends, acks, chosen>>

Learn(n, m, i) ==
    /\ i > commit[n] /\ i <= m.commit /\ i <= Len(memory[n].log)
    /\ Rule("commits_only_what_matches", Matches(memory[n].log, m, i))
    /\ commit' = [commit EXCEPT ![n] = i]
    /\ UNCHANGED <<memory, writes, disk, role, newest, requests, votes, appends, acks, chosen>>

-----------------------------------------------------------------------------
Init ==
    /\ memory = [n \in Nodes |-> Blank(0)]
    /\ disk = [n \in Nodes |-> Blank(0)]
    /\ writes = [n \in Nodes |-> <<>>]
    /\ role = [n \in Nodes |-> "follower"]
    /\ commit = [n \in Nodes |-> 0]
    /\ newest = [n \in Nodes |-> 0]
    /\ requests = {} /\ votes = {} /\ appends = {} /\ acks = {} /\ chosen = {}

\* One step of node n, with the proposals and memberships that it may be given.
Step(n, batches, memberships) ==
    \/ Sync(n) \/ AnnounceEarly(n) \/ Restart(n) \/ Wipe(n) \/ BeReborn(n)
    \/ Campaign(n) \/ Lead(n) \/ StepDown(n)
    \/ \E r \in requests : EnterTerm(n, r.term) \/ Vote(n, r.from)
    \/ \E values \in batches : Propose(n, values)
    \/ \E new \in memberships : Change(n, new)
    \/ \E i \in (commit[n] + 1)..Len(memory[n].log) :
          Commit(n, i) \/ \E m \in Offers(n) : Learn(n, m, i)
    \/ \E m \in Offers(n) : \E previous \in 0..Len(memory[n].log) :
          \E last \in (previous + 1)..Len(m.log) : Accept(n, m, previous, last)

-----------------------------------------------------------------------------
IsPrefix(short, long) == Len(short) <= Len(long) /\ short = Prefix(long, Len(short))

\* A term has at most one leader, ever.
ElectionSafety == Cardinality({m.term : m \in appends}) = Cardinality(appends)

\* A log that has an entry of some term is its leader's log up to there.
LogMatching ==
    \A n \in Nodes : \A m \in appends :
        m.term = LastTerm(memory[n].log) => IsPrefix(memory[n].log, m.log)

\* A leader has all that was committed in earlier terms.
LeaderCompleteness == \A c \in chosen : \A m \in appends : m.term > c.term => IsPrefix(c.log, m.log)

\* What a node takes for committed is what a leader has committed.
StateMachineSafety ==
    \A n \in Nodes : commit[n] > 0 =>
        /\ commit[n] <= Len(memory[n].log)
        /\ \E c \in chosen : IsPrefix(Prefix(memory[n].log, commit[n]), c.log)
=============================================================================
