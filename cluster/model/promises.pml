/*
 * A leader that serves without a lease, because its partition's other replicas have promised to keep
 * it (cluster/src/promises.rs). scripts/test/check-model.sh checks this with Spin.
 *
 * The quorum may elect any replica at any time, and each node installs that metadata whenever it
 * likes, skipping versions. Messages take any time or are lost, and a replica may restart. Only node
 * 0 asks for promises, because they do not affect each other.
 *
 * While node 0 serves, no other node has led in a later version of the metadata.
 *
 * -DBUG=NAME plants a bug.
 */
#ifndef VERSIONS
#define VERSIONS 3
#endif
#ifndef BUG
#define BUG 0
#endif
mtype = { NO_HOLD, OLDER_VERSION, KEPT_AFTER_INSTALL, FORGOTTEN_AT_RESTART, COUNTED_FROM_RESPONSE, ONE_REPLICA };

#define N 3
#define LENGTH 2 /* Ticks of a promise. */
#define IDLE 0
#define ASKED 1
#define GRANTED 2

byte leader[VERSIONS];
byte latest;
byte installed[N];
byte last_led_by_other;
/* The ticks that are left of a replica's promise, and of the time after its restart. */
byte bound[N];
byte restarted[N];
/* The call to each replica, with its version and the ticks that its promise would have left. */
byte call[N];
byte call_version[N];
byte call_left[N];
/* The promises that node 0 has. */
byte got_version[N];
byte got_left[N];

#define DOWN(ticks) ticks = (ticks > 0 -> ticks - 1 : 0)
#define HAS(n) (got_left[n] > 0 && (got_version[n] == installed[0] || BUG == KEPT_AFTER_INSTALL))
#define SERVES (leader[installed[0]] == 0 && HAS(1) && (HAS(2) || BUG == ONE_REPLICA))
#define DEPOSES(n, v) (leader[installed[n]] == 0 && leader[v] != 0)
#define HELD(n, v) (bound[n] > 0 && DEPOSES(n, v) && BUG != NO_HOLD || restarted[n] > 0 && leader[v] == n)

/* Node 0 never returns to a version, so forgetting a promise that does not count only merges equal states. */
inline forget_void(n) {
  got_left[n] = (HAS(n) -> got_left[n] : 0);
  got_version[n] = (got_left[n] > 0 -> got_version[n] : 0)
}

inline install(n, v) {
  installed[n] = v;
  last_led_by_other = (n != 0 && leader[installed[n]] == n && installed[n] > last_led_by_other
    -> installed[n] : last_led_by_other);
  forget_void(1);
  forget_void(2)
}

inline end_call(n) { call[n] = IDLE; call_version[n] = 0; call_left[n] = 0 }

active [N] proctype node() {
end:
  do
  :: d_step { installed[_pid] < latest && !HELD(_pid, latest) -> install(_pid, latest) }
  :: d_step { installed[_pid] < latest && !HELD(_pid, installed[_pid] + 1) -> install(_pid, installed[_pid] + 1) }
  :: d_step { _pid > 0 && call[_pid] == IDLE ->
       call[_pid] = ASKED; call_version[_pid] = installed[0]; call_left[_pid] = LENGTH }
  :: d_step { call[_pid] == ASKED &&
       (installed[_pid] == call_version[_pid] || BUG == OLDER_VERSION && installed[_pid] < call_version[_pid]) ->
       call[_pid] = GRANTED; bound[_pid] = LENGTH }
  :: d_step { call[_pid] == GRANTED ->
       got_version[_pid] = call_version[_pid];
       got_left[_pid] = (BUG == COUNTED_FROM_RESPONSE -> LENGTH : call_left[_pid]);
       forget_void(_pid);
       end_call(_pid) }
  :: d_step { call[_pid] != IDLE -> end_call(_pid) }
  :: d_step { _pid == 1 -> bound[_pid] = 0; restarted[_pid] = (BUG == FORGOTTEN_AT_RESTART -> 0 : LENGTH) }
  od
}

active proctype world() {
  byte n;
  atomic { select(n: 0 .. 1); leader[0] = n; n = 0 }
end:
  do
  :: atomic { latest + 1 < VERSIONS -> select(n: 0 .. 2); latest++; leader[latest] = n; n = 0 }
  :: d_step {
       for (n: 1 .. N - 1) {
         DOWN(bound[n]); DOWN(restarted[n]); DOWN(call_left[n]); DOWN(got_left[n]);
         /* The version of what has expired makes no difference. */
         forget_void(n);
         call_version[n] = (call_left[n] > 0 -> call_version[n] : 0)
       }
       n = 0 }
  :: assert(!SERVES || last_led_by_other <= installed[0])
  od
}
