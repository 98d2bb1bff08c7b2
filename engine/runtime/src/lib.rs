//! The executor of a shard: tasks, timers, sockets and files of one thread, on one io_uring.
//!
//! A turn of the loop runs tasks, hands their operations to the kernel, takes what has completed,
//! and fires timers. The thread sleeps in the call that submits: a request that arrives, is written
//! durably and is acknowledged needs two of them.
//!
//! Where io_uring is refused, the same loop runs on epoll and threads ([`IoDriver`]).

mod blocking;
mod choice;
mod cores;
mod driver;
mod executor;
pub mod fs;
pub mod memory;
pub mod net;
mod on_glommio;
mod remote;
mod timers;
mod watch;
pub mod writers;

pub use choice::{DriverRefusal, IoDriver, Reactor};
pub use cores::set_of;
pub use executor::{
    Builder, Task, block_on, busy, spawn, spawn_background, spawn_blocking, spawn_disk_call, spawn_urgent, turn_time,
    yield_now,
};
pub use memory::AlignedBuffer;
pub use timers::{Sleep, sleep};
pub use watch::SpinWait;
