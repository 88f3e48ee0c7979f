------------------------------ MODULE RaftTrace ------------------------------
(***************************************************************************)
(* Validates a run of the real code, which `quorate lab tla` writes as the *)
(* module RaftRun. Each event must be a step of Raft that ends in the      *)
(* recorded state. A message that the code has sent must be in the         *)
(* network by then.                                                        *)
(*                                                                         *)
(* A run that is rejected gets stuck, which the checker reports as a       *)
(* deadlock: `position` is then the event that is no step of Raft. A run   *)
(* that is accepted has one state more than events.                        *)
(***************************************************************************)
EXTENDS Raft, RaftRun

VARIABLE position

Has(e) ==
    /\ memory'[e.node].term = e.term
    /\ memory'[e.node].vote = e.vote
    /\ memory'[e.node].incarnation = e.incarnation
    /\ memory'[e.node].log = e.log
    /\ role'[e.node] = e.role
    /\ commit'[e.node] = e.commit

\* What the node has appended, for the actions that take it as an argument.
Added(e) == SubSeq(e.log, Len(memory[e.node].log) + 1, Len(e.log))

Acts(e, n) ==
    \/ e.action = "Sync" /\ Sync(n)
    \/ e.action = "Restart" /\ Restart(n)
    \/ e.action = "Wipe" /\ Wipe(n)
    \/ e.action = "BeReborn" /\ BeReborn(n)
    \/ e.action = "Campaign" /\ Campaign(n)
    \/ e.action = "EnterTerm" /\ EnterTerm(n, e.term)
    \/ e.action = "Vote" /\ Vote(n, e.vote)
    \/ e.action = "Lead" /\ Lead(n)
    \/ e.action = "StepDown" /\ StepDown(n)
    \/ e.action = "Propose" /\ Propose(n, [i \in 1..Len(Added(e)) |-> Added(e)[i].value])
    \/ e.action = "Change" /\ Change(n, Added(e)[1].change[1])
    \/ e.action = "Commit" /\ Commit(n, e.commit)
    \/ e.action = "Learn" /\ \E m \in Offers(n) : Learn(n, m, e.commit)
    \/ e.action = "Accept" /\ \E m \in Offers(n) : Accept(n, m, e.previous, Len(e.log))
    \/ e.action = "Nothing" /\ UNCHANGED vars

IsInNetwork(e) ==
    \/ e.action = "Request" /\
          [from |-> e.node, term |-> e.term, lastTerm |-> e.lastTerm, length |-> e.length] \in requests
    \/ e.action = "Grant" /\
          [from |-> <<e.node, e.incarnation>>, to |-> e.to, term |-> e.term] \in votes
    \/ e.action = "Append" /\ \E m \in appends :
          /\ m.from = <<e.node, e.incarnation>> /\ m.term = e.term /\ e.commit <= m.commit
          /\ e.previous + Len(e.entries) <= Len(m.log)
          /\ TermAt(m.log, e.previous) = e.previousTerm
          /\ SubSeq(m.log, e.previous + 1, e.previous + Len(e.entries)) = e.entries
    \/ e.action = "Acknowledge" /\ \E m \in appends :
          /\ m.term = e.term /\ e.length <= Len(m.log)
          /\ TermAt(m.log, e.length) = e.term => \E a \in acks :
                a.from = <<e.node, e.incarnation>> /\ a.term = e.term /\ a.length >= e.length

IsMessage(e) == e.action \in {"Request", "Grant", "Append", "Acknowledge"}

Follows(e) == IF IsMessage(e) THEN IsInNetwork(e) /\ UNCHANGED vars ELSE Acts(e, e.node) /\ Has(e)

TraceInit == Init /\ position = 1

TraceNext ==
    \/ position <= Events /\ position' = position + 1 /\ \E e \in {Event(position)} : Follows(e)
    \/ position > Events /\ UNCHANGED vars /\ UNCHANGED position
=============================================================================
