/*
 * One partition with `commit.quorum=majority`, for Spin. scripts/test/check-model.sh checks it.
 *
 * It has the controller's ISR, ELR and slack, elections and the comparison of logs, leaders with
 * stale metadata, deposed leaders that go on, pending proposals, crashes that lose what is not
 * durable, and one emptied disk. Each proposal may find the setting on or off. Commits take it to
 * be on, which allows all that off does.
 *
 * There are no messages. A leader learns of a durable record at once, but may act on that at any
 * later time or never, which covers late and lost responses. Any holder may be elected at any
 * time, which covers hand-overs and a leader that yields. A leader's metadata may be of any age,
 * but an update always brings the latest.
 *
 * It assumes that a restarted process leads only in a new epoch and knows no older metadata than
 * before, that truncation is durable, and that a proposal stays pending until the leader has newer
 * metadata. It leaves out liveness, reads, reassignments, changes of min.insync.replicas, unclean
 * elections, damaged disks, retention and compaction.
 *
 * -DBUG=NAME plants a bug. Replicas are sorted after each step, because they are all alike. To read
 * a counterexample, find it with -DUNSORTED and replay it with `spin -t -p -g` and the same -D.
 */
#ifndef N
#define N 3         /* Replicas, 3 to 5. */
#endif
#ifndef MIN_ISR
#define MIN_ISR 2   /* With 1 no disk is emptied, because it may have the only copy. */
#endif
#ifndef EPOCHS
#define EPOCHS 3    /* Leader epochs, at most 4. */
#endif
#ifndef RECORDS
#define RECORDS 2   /* Appends of all leaders together, at most 3. */
#endif
#ifndef PROPOSALS
#define PROPOSALS 1
#endif
#ifndef FAULTS
#define FAULTS 1    /* Fencings, crashes and the emptied disk together. */
#endif
#ifndef TAILS
#define TAILS 1     /* With 0 a follower makes a record durable as it copies it. */
#endif
#ifndef BUG
#define BUG 0
#endif
mtype = { NO_COMPARISON, ONE_TIP_LESS, SKIP_AFTER_GAP, EARLIER_EPOCH, ALL_WITHOUT_ELR,
  FENCED_NOT_IN_ELR, UNCHECKED_SLACK, IGNORE_JOINER, IGNORE_PROPOSED_SLACK, EMPTIED_IN_SAME_EPOCH };

#define OUT 0
#define ISR 1
#define ELR 2
#define NONE 255
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define K MAX(MIN_ISR, N / 2 + 1)
#define WANTED(size) MAX((size) - K, 0)

/* A log is a number with an octal digit for each record: its epoch. The first is the lowest. */
#define END(log) (((log) > 0) + ((log) > 7) + ((log) > 63))
#define UP_TO(log, end) ((log) & ((1 << 3 * (end)) - 1))
#define HAS(log, part) (UP_TO(log, END(part)) == (part))
#define TIP(log) (((log) * 8 >> 3 * END(log)) * 4 + END(log))

/* What the leader of an epoch knows of a replica. */
typedef Known { byte place; byte durable; bool is_proposed; bool confirms }
typedef Node {
  short log; byte durable; byte epoch; bool is_leader;
  byte place;  /* In the controller's metadata. */
  bool is_new; /* Its disk was emptied since the latest leader got metadata. */
  Known known[EPOCHS]
}
/* The leader of an epoch. `floor` is the greater of its high watermark and its epoch's start. */
typedef Leader {
  short log; bool compares; bool leads; byte slack; byte start; byte floor;
  bool is_pending; byte proposed_slack
}
Node node[N];
Leader leader[EPOCHS];
byte epoch, slack;
bool is_stale;   /* The partition epoch is later than the latest leader knows. */
bool has_ended;  /* The controller has ended the latest epoch, and has yet to elect. */
short committed;
byte records, proposals, faults;
bool has_emptied;
hidden byte i, count;

#define ME node[_pid]
#define L(e) leader[(e) - 1]
#define OF(m, e) node[m].known[(e) - 1]
#define EACH for (i : 0 .. N - 1)
#define COUNT(P, e, o) (P(0, e, o) + P(1, e, o) + P(2, e, o) \
  + (N > 3 && P(3 % N, e, o)) + (N > 4 && P(4 % N, e, o)))

/* What is counted: the controller's view first, then that of the leader of `e` at offset `o`. */
#define IN_ISR(m, e, o) (node[m].place == ISR)
#define HOLDS(m, e, o) (node[m].place != OUT)
#define INCOMPLETE(m, e, o) (HOLDS(m, e, o) && !HAS(UP_TO(node[m].log, node[m].durable), committed))
#define SEEN_IN_ISR(m, e, o) (OF(m, e).place == ISR)
#define SEEN_HOLDING(m, e, o) (OF(m, e).place != OUT)
#define PROPOSED(m, e, o) OF(m, e).is_proposed
#define CONFIRMS(m, e, o) (SEEN_HOLDING(m, e, o) && OF(m, e).confirms)
#define ISR_LACKS(m, e, o) (SEEN_IN_ISR(m, e, o) && OF(m, e).durable < o)
#define HOLDER_LACKS(m, e, o) (SEEN_HOLDING(m, e, o) && OF(m, e).durable < o)
#define PROPOSED_LACKS(m, e, o) (PROPOSED(m, e, o) && OF(m, e).durable < o)
#define JOINER_LACKS(m, e, o) (PROPOSED_LACKS(m, e, o) && !SEEN_HOLDING(m, e, o))

/* The two rules by which a high watermark reaches `o`. A proposed slack of NONE limits nothing. */
#define BY_ALL(e, o) (COUNT(ISR_LACKS, e, o) + COUNT(PROPOSED_LACKS, e, o) == 0 \
  && (L(e).slack == 0 || BUG == ALL_WITHOUT_ELR || COUNT(HOLDER_LACKS, e, o) == 0))
#define BY_MAJORITY(e, o) (L(e).slack > 0 && (o > L(e).start || BUG == EARLIER_EPOCH) \
  && COUNT(HOLDER_LACKS, e, o) <= L(e).slack \
  && COUNT(ISR_LACKS, e, o) <= WANTED(COUNT(SEEN_IN_ISR, e, o)) \
  && (BUG == IGNORE_JOINER || COUNT(JOINER_LACKS, e, o) == 0) \
  && (BUG == IGNORE_PROPOSED_SLACK || COUNT(PROPOSED_LACKS, e, o) <= L(e).proposed_slack))

#ifdef UNSORTED
#define SORT skip
#else
c_code {
  int by_bytes(const void *a, const void *b) { return memcmp(a, b, sizeof now.node[0]); }
}
#define SORT c_code { qsort(now.node, N, sizeof now.node[0], by_bytes); }
#endif

inline prune_elr() {
  count = COUNT(IN_ISR, 0, 0);
  EACH { if :: node[i].place == ELR && slack == 0 && count >= MIN_ISR -> node[i].place = OUT
            :: else fi };
  is_stale = true
}

inline drop_proposal(when) {
  EACH { OF(i, when).is_proposed = false };
  L(when).is_pending = false; L(when).proposed_slack = 0
}

inline get_metadata() {
  drop_proposal(epoch);
  EACH {
    OF(i, epoch).place = node[i].place;
    if :: node[i].is_new -> OF(i, epoch).durable = 0; node[i].is_new = false :: else fi
  };
  L(epoch).slack = slack; is_stale = false
}

inline resign() {
  if
  :: ME.is_leader ->
    drop_proposal(ME.epoch);
    EACH { OF(i, ME.epoch).place = OUT; OF(i, ME.epoch).durable = 0; OF(i, ME.epoch).confirms = 0 };
    L(ME.epoch).log = 0; L(ME.epoch).compares = false; L(ME.epoch).leads = false;
    L(ME.epoch).slack = 0; L(ME.epoch).start = 0; L(ME.epoch).floor = 0; ME.is_leader = false
  :: else
  fi
}

inline elect() {
  if
  :: ME.place == ELR ->
    EACH { if :: node[i].place == ISR -> node[i].place = ELR :: else fi };
    ME.place = ISR; prune_elr()
  :: else
  fi;
  epoch++; has_ended = false;
  L(epoch).leads = slack == 0 || epoch == 1 || BUG == NO_COMPARISON ||
    ME.is_leader && L(ME.epoch).leads && (ME.epoch == epoch - 1 || BUG == SKIP_AFTER_GAP);
  L(epoch).compares = !L(epoch).leads;
  resign();
  ME.epoch = epoch; ME.is_leader = true; OF(_pid, epoch).durable = ME.durable;
  L(epoch).log = ME.log; L(epoch).start = END(ME.log); L(epoch).floor = END(ME.log);
  get_metadata()
}

/* The steps of a follower of the leader of `e`: it confirms the log, or truncates, or copies. */
#define ACCEPTS(e) (e <= EPOCHS && e <= epoch && (ME.epoch < e || ME.epoch == e && !ME.is_leader))
inline follow(e) {
  if
  :: d_step { ACCEPTS(e) && L(e).compares && !OF(_pid, e).confirms && TIP(ME.log) <= TIP(L(e).log);
      resign(); ME.epoch = e; OF(_pid, e).confirms = true; end_comparison(e); SORT }
  :: d_step { ACCEPTS(e) && L(e).leads && (ME.epoch < e || ME.log != L(e).log ||
        OF(_pid, e).durable != ME.durable);
      resign();
      if
      :: ME.epoch == e && HAS(L(e).log, ME.log) && OF(_pid, e).durable == ME.durable ->
        ME.log = UP_TO(L(e).log, END(ME.log) + 1);
        ME.durable = (TAILS -> ME.durable : END(ME.log))
      :: else ->
        do :: HAS(L(e).log, ME.log) -> break :: else -> ME.log = UP_TO(ME.log, END(ME.log) - 1) od;
        if :: ME.durable > END(ME.log) -> ME.durable = END(ME.log) :: else fi
      fi;
      ME.epoch = e; OF(_pid, e).durable = ME.durable; SORT }
  fi
}

inline end_comparison(e) {
  count = COUNT(CONFIRMS, e, 0) + (BUG == ONE_TIP_LESS);
  if
  :: L(e).compares && (count >= L(e).slack || count >= COUNT(SEEN_HOLDING, e, 0) - 1) ->
    L(e).compares = false; L(e).leads = true; EACH { OF(i, e).confirms = false }
  :: else
  fi
}

#define LEADS (ME.is_leader && L(ME.epoch).leads)
#define IS_LATEST (ME.is_leader && ME.epoch == epoch && !has_ended)
#define MY L(ME.epoch)
inline commit(o) {
  d_step { o <= RECORDS && LEADS && o <= END(ME.log) &&
      (o > MY.floor || !HAS(committed, UP_TO(ME.log, o))) &&
      COUNT(SEEN_IN_ISR, ME.epoch, 0) >= MIN_ISR &&
      (BY_ALL(ME.epoch, o) || BY_MAJORITY(ME.epoch, o));
    assert(HAS(committed, UP_TO(ME.log, o)) || HAS(UP_TO(ME.log, o), committed));
    committed = MAX(committed, UP_TO(ME.log, o)); MY.floor = MAX(MY.floor, o) }
}

/* The leader proposes any ISR that has itself, and no new member that is below its floor. */
#define MAY_SET(s) (MY.leads && (MY.slack == 0 || BUG == UNCHECKED_SLACK \
  || COUNT(PROPOSED_LACKS, epoch, MY.floor) <= s))
inline propose() {
  for (m : 0 .. N - 1) {
    if
    :: OF(m, epoch).place == ISR || MY.leads && OF(m, epoch).durable >= MY.floor ->
      OF(m, epoch).is_proposed = true
    :: m != _pid
    fi
  };
  m = WANTED(COUNT(PROPOSED, epoch, 0));
  if
  :: MY.proposed_slack = NONE
  :: MAY_SET(m) -> MY.proposed_slack = m
  :: m > 0 && MAY_SET(0) -> MY.proposed_slack = 0
  fi;
  d_step { m = 0; proposals++; MY.is_pending = true; SORT }
}

inline accept_proposal() {
  count = COUNT(PROPOSED, epoch, 0);
  EACH {
    if
    :: OF(i, epoch).is_proposed -> node[i].place = ISR
    :: !OF(i, epoch).is_proposed && node[i].place != OUT ->
      node[i].place = (MY.proposed_slack != NONE && count >= MIN_ISR -> OUT : ELR)
    :: else
    fi
  };
  if :: MY.proposed_slack != NONE && count >= MIN_ISR -> slack = MY.proposed_slack :: else fi;
  prune_elr()
}

/* With slack, a holder's emptied disk ends the epoch. Otherwise a leader that compares could count
   the empty log as that of a holder, because its metadata is stale. */
inline empty_disk() {
  has_ended = has_ended || IS_LATEST ||
    slack > 0 && ME.place != OUT && BUG != EMPTIED_IN_SAME_EPOCH;
  resign();
  ME.log = 0; ME.durable = 0; ME.place = OUT; ME.is_new = true; ME.epoch = epoch + has_ended;
  is_stale = true; has_emptied = true
}

active [N] proctype Replica() {
  byte m;
end:
  do
  :: d_step { epoch == 0; EACH { node[i].place = ISR }; slack = WANTED(N); elect(); SORT }
  :: d_step { epoch == 0; EACH { node[i].place = ISR }; elect(); SORT }

  /* The controller elects this replica, fences it, or accepts its proposal. */
  :: d_step { epoch < EPOCHS && ME.place != OUT; elect(); end_comparison(epoch); SORT }
  :: d_step { faults < FAULTS && ME.place == ISR && !IS_LATEST && COUNT(IN_ISR, 0, 0) > 1;
      faults++; ME.place = (BUG == FENCED_NOT_IN_ELR && COUNT(IN_ISR, 0, 0) > MIN_ISR -> OUT : ELR);
      prune_elr(); SORT }
  :: d_step { IS_LATEST && MY.is_pending && !is_stale; accept_proposal(); SORT }

  /* The leader. Proposals on stale metadata are rejected, and would only hold commits back. */
  :: d_step { IS_LATEST && is_stale; get_metadata(); end_comparison(epoch); SORT }
  :: atomic { IS_LATEST && !is_stale && !MY.is_pending && proposals < PROPOSALS; propose() }
  :: d_step { LEADS && records < RECORDS;
      records++; ME.log = ME.log | ME.epoch << 3 * END(ME.log); MY.log = ME.log; SORT }
  :: commit(1) :: commit(2) :: commit(3)

  :: follow(1) :: follow(2) :: follow(3) :: follow(4)

  /* The disk makes a record durable, loses the others in a crash, or is emptied. */
  :: d_step { ME.durable < END(ME.log);
      ME.durable++;
      if
      :: ME.is_leader || ME.epoch <= epoch && HAS(L(ME.epoch).log, ME.log) && L(ME.epoch).leads ->
        OF(_pid, ME.epoch).durable = ME.durable
      :: else
      fi;
      SORT }
  :: d_step { faults < FAULTS && ME.durable < END(ME.log);
      faults++; resign(); ME.log = UP_TO(ME.log, ME.durable); SORT }
  :: d_step { faults < FAULTS && epoch > 0 && MIN_ISR > 1 && !has_emptied;
      faults++; empty_disk(); SORT }
  od
}

/* A commit checks that it contradicts no earlier one. These hold in every state. */
#define LEADER_IS_COMPLETE (epoch == 0 || !L(epoch).leads || HAS(L(epoch).log, committed))
#define SLACK_HOLDS (COUNT(INCOMPLETE, 0, 0) <= slack)
#define RECORDS_SURVIVE (epoch == 0 || COUNT(INCOMPLETE, 0, 0) < COUNT(HOLDS, 0, 0))
active proctype Safety() {
end:
  atomic { !(LEADER_IS_COMPLETE && SLACK_HOLDS && RECORDS_SURVIVE);
    assert(LEADER_IS_COMPLETE); assert(SLACK_HOLDS); assert(RECORDS_SURVIVE) }
}
