/*
 * One partition of three replicas whose disks may lose flushed records, for Spin.
 * scripts/test/check-model.sh checks it.
 *
 * It has the ISR and ELR, crashes, the comparison of logs with its three results, the mark of an
 * election without proof, and the end of a replica's doubt (cluster/src/replica/comparison.rs).
 * Any holder may be elected at any time, which covers a leader that yields, and a timer may end
 * any wait. majority.pml covers slack and stale metadata, which this model leaves out.
 *
 * 1. A follower drops an acknowledged record only if a mark makes it set the record aside.
 * 2. With one bad disk, only a timer lets a leader go on without an acknowledged record.
 *
 * -DBUG=NAME plants a bug.
 */
#ifndef EPOCHS
#define EPOCHS 3    /* Leader epochs, at most 5. */
#endif
#ifndef RECORDS
#define RECORDS 2   /* Appends of all leaders together, at most 3. */
#endif
#ifndef CRASHES
#define CRASHES 3
#endif
#ifndef BAD_DISKS
#define BAD_DISKS 2 /* Crashes that lose flushed records. */
#endif
#ifndef BUG
#define BUG 0
#endif
mtype = { UNMARKED_PRESUMPTION, UNMARKED_TIMER, VOTE_OF_OUTSIDER, TRUST_AT_HIGH_WATERMARK };

#define N 3
#define MIN_ISR 2
#define OUT 0
#define ISR 1
#define ELR 2
#define NONE 255

/* A log is a number with an octal digit for each record: its epoch. The first is the lowest. */
#define END(log) (((log) > 0) + ((log) > 7) + ((log) > 63))
#define UP_TO(log, end) ((log) & ((1 << 3 * (end)) - 1))
#define HAS(log, part) (UP_TO(log, END(part)) == (part))
#define LAST_EPOCH(log) ((log) * 8 >> 3 * END(log))
#define TIP(log) (LAST_EPOCH(log) * 4 + END(log))
/* A set of records has a bit for each offset and epoch. */
#define RECORD(log, end) ((END(log) >= (end)) << (8 * ((end) - 1) + ((log) >> 3 * ((end) - 1) & 7)))
#define RECORDS_OF(log) (RECORD(log, 1) | RECORD(log, 2) | RECORD(log, 3))

typedef Node {
  short log;
  byte place;
  bool is_doubted; /* It has crashed as a holder, and no leader has filled it since. */
  bool confirms;   /* It has told the leader that its log is not ahead. */
  byte known_end   /* The end that the leader counts on, which a bad disk may have lost since. */
}
Node node[N];
byte epoch, leader = NONE;
bool leads;                 /* False while the leader compares logs. */
bool has_vote, has_sure_vote;
byte start, high_watermark; /* Of the leader. */
byte marked;                /* The last epoch without proof. */
int acknowledged;
byte records, crashes, bad_disks;
bool has_timed_out;
hidden byte i;

#define ME node[_pid]
#define LOG node[leader].log
#define EACH for (i : 0 .. N - 1)
#define COUNT(P) (P(0) + P(1) + P(2))
#define IN_ISR(m) (node[m].place == ISR)
#define CONFIRMS(m) node[m].confirms
#define LACKS_NEXT(m) (IN_ISR(m) && node[m].known_end <= high_watermark)
#define FOLLOWS (leads && leader != _pid)
#define IS_FILLED(end) ((end) >= high_watermark && (end) >= start)

inline end_epoch() {
  leader = NONE; leads = false; has_vote = false; has_sure_vote = false;
  start = 0; high_watermark = 0;
  EACH { node[i].confirms = false; node[i].known_end = 0 }
}

/* A replica that is not counted on needs no doubt. */
inline prune_elr() {
  EACH {
    if
    :: node[i].place == ELR && COUNT(IN_ISR) >= MIN_ISR ->
      node[i].place = OUT; node[i].is_doubted = false
    :: else
    fi
  };
  i = 0
}

inline begin(is_marked) {
  marked = (is_marked -> epoch : marked);
  leads = true; ME.is_doubted = false; has_vote = false; has_sure_vote = false;
  EACH { node[i].confirms = false };
  assert(bad_disks > 1 || has_timed_out || (acknowledged & ~RECORDS_OF(ME.log)) == 0)
}

active [N] proctype Replica() {
end:
  do
  /* The controller elects this replica, or takes it out of the ISR. */
  :: d_step { epoch < EPOCHS && (epoch == 0 || ME.place != OUT);
      EACH { if :: epoch == 0 -> node[i].place = ISR
                :: ME.place == ELR && IN_ISR(i) -> node[i].place = ELR :: else fi };
      end_epoch();
      ME.place = ISR; prune_elr();
      epoch++; leader = _pid; start = END(ME.log); ME.known_end = start; ME.confirms = true;
      if :: ME.is_doubted :: else -> begin(false) fi }
  :: d_step { ME.place == ISR && leader != _pid && COUNT(IN_ISR) > 1; ME.place = ELR; prune_elr() }

  /* The comparison: a response, and a proven, presumed or unproven election. */
  :: d_step { leader != NONE && !leads && !ME.confirms && TIP(ME.log) <= TIP(LOG);
      ME.confirms = true;
      if
      :: ME.place != OUT || BUG == VOTE_OF_OUTSIDER ->
        has_vote = true; has_sure_vote = has_sure_vote || !ME.is_doubted
      :: else
      fi }
  :: d_step { leader == _pid && !leads && (has_sure_vote || COUNT(CONFIRMS) == N); begin(false) }
  :: d_step { leader == _pid && !leads && has_vote; begin(BUG != UNMARKED_PRESUMPTION) }
  :: d_step { leader == _pid && !leads; has_timed_out = true; begin(BUG != UNMARKED_TIMER) }

  /* The leader appends a record, or commits one. */
  :: d_step { leader == _pid && leads && records < RECORDS;
      records++; ME.log = ME.log | epoch << 3 * END(ME.log); ME.known_end = END(ME.log) }
  :: d_step { leader == _pid && leads && COUNT(IN_ISR) >= MIN_ISR && COUNT(LACKS_NEXT) == 0;
      high_watermark++; acknowledged = acknowledged | RECORDS_OF(UP_TO(ME.log, high_watermark)) }

  /* A follower drops a record, states its end, copies a record, ends its doubt, or joins the ISR. */
  :: d_step { FOLLOWS && !HAS(LOG, ME.log);
      assert(LAST_EPOCH(ME.log) < marked || (acknowledged & RECORD(ME.log, END(ME.log))) == 0);
      ME.log = UP_TO(ME.log, END(ME.log) - 1) }
  :: d_step { FOLLOWS && HAS(LOG, ME.log) && ME.known_end != END(ME.log); ME.known_end = END(ME.log) }
  :: d_step { FOLLOWS && HAS(LOG, ME.log) && ME.known_end == END(ME.log) && ME.log != LOG;
      ME.log = UP_TO(LOG, END(ME.log) + 1) }
  :: d_step { FOLLOWS && HAS(LOG, ME.log) && ME.known_end == END(ME.log) && ME.is_doubted &&
        (IS_FILLED(END(ME.log)) || BUG == TRUST_AT_HIGH_WATERMARK && END(ME.log) >= high_watermark);
      ME.is_doubted = false }
  :: d_step { FOLLOWS && ME.place != ISR && HAS(LOG, ME.log) && ME.known_end == END(ME.log) &&
        IS_FILLED(ME.known_end);
      ME.place = ISR; ME.is_doubted = false; prune_elr() }

  /* A crash, after which a bad disk may lack any number of its last records. */
  :: atomic { crashes < CRASHES && epoch > 0;
      crashes++; ME.is_doubted = ME.place != OUT;
      if :: leader == _pid -> d_step { end_epoch(); i = 0 } :: else fi;
      if
      :: skip
      :: bad_disks < BAD_DISKS && END(ME.log) > 0 -> bad_disks++; ME.log = 0
      :: bad_disks < BAD_DISKS && END(ME.log) > 1 -> bad_disks++; ME.log = UP_TO(ME.log, 1)
      :: bad_disks < BAD_DISKS && END(ME.log) > 2 -> bad_disks++; ME.log = UP_TO(ME.log, 2)
      fi }
  od
}
