------------------------------ MODULE RaftModel ------------------------------
(***************************************************************************)
(* Raft within bounds, for a model checker. The files Raft*.cfg set them.  *)
(***************************************************************************)
EXTENDS Raft

CONSTANTS TermsMax,
          EntriesMax,
          Campaigners,  \* The nodes that may campaign,
          Informed,     \* that learn the commit index as followers,
          SlowDisks,    \* whose disk may lag by one write, and that may restart,
          Wipeable,     \* and that may lose their disk, once.
          VoterSets,    \* The sets of nodes that an operator may ask for as voters.
          FirstLeader   \* Nil, or the node whose first entry is committed everywhere at the start.

\* A misspelt name would leave out nothing, and pass.
ASSUME Without \in {"", "checks_the_previous_entry",
                    "commits_before_it_changes", "commits_only_what_matches",
                    "counts_only_named_incarnations", "joint_needs_both",
                    "keeps_what_matches", "moves_one_vote",
                    "one_change_at_a_time", "one_vote_a_term",
                    "strangers_do_not_campaign", "votes_for_logs_as_new",
                    "waits_for_the_disk"}

\* Any set of voters, directly or through a joint membership; the end of a
\* joint one; and a new incarnation in the place of an old one, without a vote.
Memberships(n) ==
    LET old == Membership(memory[n].log)
        Voters(S) == {v \in old.named : v[1] \in S}
        Readmitted(w) == [named |-> {v \in old.named : v[1] # w} \cup {<<w, newest[w]>>},
                          voters |-> {v \in old.voters : v[1] # w},
                          outgoing |-> {}]
    IN ({[old EXCEPT !.voters = Voters(S), !.outgoing = outgoing] :
            S \in {T \in VoterSets : Voters(T) # old.voters}, outgoing \in {{}, old.voters}}
        \cup {[old EXCEPT !.outgoing = {}]}
        \cup {Readmitted(w) : w \in {x \in Nodes : <<x, newest[x]>> \notin old.named}}) \ {old}

Led(leader) ==
    LET log == <<[term |-> 1, value |-> 0, change |-> <<>>]>>
        state == [term |-> 1, vote |-> leader, log |-> log, incarnation |-> 0, commit |-> 0]
    IN /\ memory = [n \in Nodes |-> state]
       /\ disk = [n \in Nodes |-> state]
       /\ writes = [n \in Nodes |-> <<>>]
       /\ role = [n \in Nodes |-> IF n = leader THEN "leader" ELSE "follower"]
       /\ commit = [n \in Nodes |-> 1]
       /\ newest = [n \in Nodes |-> 0]
       /\ requests = {[from |-> leader, term |-> 1, lastTerm |-> 0, length |-> 0]}
       /\ votes = {[from |-> <<n, 0>>, to |-> leader, term |-> 1] : n \in Nodes}
       /\ appends = {[from |-> <<leader, 0>>, term |-> 1, log |-> log, commit |-> 1]}
       /\ acks = {[from |-> <<n, 0>>, term |-> 1, length |-> 1] : n \in Nodes}
       /\ chosen = {[term |-> 1, log |-> log]}

ModelInit == IF FirstLeader = Nil THEN Init ELSE Led(FirstLeader)

HasRoom(n) == Len(memory[n].log) < EntriesMax

\* The steps of Raft!Step that stay within the bounds.
Bounded(n) ==
    \/ Sync(n)
    \/ n \in SlowDisks /\ (AnnounceEarly(n) \/ Restart(n))
    \/ n \in Wipeable /\ newest[n] = 0 /\ Wipe(n)
    \/ n \in Campaigners /\ role[n] = "leader" /\ StepDown(n)
    \/ \E i \in (commit[n] + 1)..Len(memory[n].log) :
          Commit(n, i) \/ (n \in Informed /\ \E m \in Offers(n) : Learn(n, m, i))
    \/ /\ writes[n] = <<>>
       /\ \/ n \in Campaigners /\ memory[n].term < TermsMax /\ Campaign(n)
          \/ Lead(n)
          \/ \E r \in requests : EnterTerm(n, r.term) \/ Vote(n, r.from)
          \/ HasRoom(n) /\ VoterSets = {} /\ Propose(n, <<1>>)
          \/ HasRoom(n) /\ role[n] = "leader" /\ \E new \in Memberships(n) : Change(n, new)
          \/ \E m \in Offers(n) : \E previous \in 0..Len(memory[n].log) :
                \E last \in (previous + 1)..Len(m.log) : Accept(n, m, previous, last)

Syncing == {n \in Nodes \ SlowDisks : writes[n] # <<>>}

ModelNext == IF Syncing # {} THEN \E n \in Syncing : Sync(n) ELSE \E n \in Nodes : Bounded(n)
=============================================================================
