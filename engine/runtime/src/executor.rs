//! Tasks of one thread, and the loop that runs them.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::{Future, poll_fn},
    io,
    rc::Rc,
    sync::Arc,
    task::Poll,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use async_task::Runnable;
use millrace_ring::Spinner;

use crate::{
    blocking::Helpers,
    choice::{IoDriver, Reactor},
    cores::set_affinity,
    driver::Driver,
    on_glommio,
    remote::{Priority, Remote},
    timers::Timers,
    watch::SpinWaits,
};

/// A task of this thread. It is cancelled when this is dropped, unless it was detached.
pub type Task<T> = async_task::Task<T>;

/// Time for tasks between two looks for completed operations.
const SLICE: Duration = Duration::from_micros(200);
/// Tasks between two looks at the clock.
const TASKS: usize = 8;

/// Tasks of one priority that can run.
struct RunQueue {
    ready: RefCell<VecDeque<Runnable>>,
    /// Parts of the time that it gets if both have tasks.
    shares: u64,
    /// Time that it used, in ns for each thousand shares.
    used: Cell<u64>,
}

impl RunQueue {
    fn new(shares: u64) -> Self {
        Self {
            ready: RefCell::default(),
            shares,
            used: Cell::new(0),
        }
    }

    fn is_empty(&self) -> bool {
        self.ready.borrow().is_empty()
    }

    /// Adds the time of a turn, and returns the new [`used`](Self::used).
    fn charge(&self, took: Duration) -> u64 {
        self.used
            .update(|used| used + took.as_nanos() as u64 * 1000 / self.shares);
        self.used.get()
    }
}

pub(crate) struct Executor {
    pub(crate) driver: Rc<Driver>,
    pub(crate) timers: Timers,
    pub(crate) watches: SpinWaits,
    pub(crate) remote: Arc<Remote>,
    /// These tasks begin each slice of `normal`, and their time counts for that queue.
    urgent: RefCell<VecDeque<Runnable>>,
    normal: RunQueue,
    background: RunQueue,
    /// The priority that new tasks inherit, which is never urgent.
    current: Cell<Priority>,
    /// The task that ran last lets others run first.
    has_yielded: Cell<bool>,
    /// For what takes CPU time.
    helpers: Helpers,
    /// For what waits for the disk.
    disk_helpers: Helpers,
    busy: Cell<Duration>,
    /// When the thread last woke, or stopped spinning.
    woke: Cell<Instant>,
    /// The last reading of the clock; see [`turn_time`].
    now: Cell<Instant>,
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<Executor>>> = const { RefCell::new(None) };
}

/// Runs `work` with the executor of this thread.
///
/// # Panics
/// This thread runs no executor.
pub(crate) fn with_current<R>(work: impl FnOnce(&Executor) -> R) -> R {
    CURRENT.with_borrow(|current| work(current.as_ref().expect("this thread runs an executor")))
}

/// Settings of an executor and its thread.
#[derive(Clone, Debug, Default)]
pub struct Builder {
    /// Name of the thread.
    pub name: String,
    /// What the thread sleeps on.
    pub reactor: Reactor,
    /// Core of the thread; any without it.
    pub core: Option<usize>,
    /// Cores of its helper threads and of the kernel's workers; any if it is empty.
    pub helper_cores: Vec<usize>,
    /// Time to look for work before the thread sleeps.
    pub spin: Duration,
}

impl Builder {
    /// Starts a thread that runs the future that `main` makes, and whatever that spawns, until that
    /// future ends.
    ///
    /// # Errors
    /// The thread cannot be started. If the kernel refuses it an io_uring, the thread's result says
    /// so.
    pub fn spawn<T, F>(self, main: impl FnOnce() -> F + Send + 'static) -> io::Result<JoinHandle<io::Result<T>>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let driver = self.reactor.into();
        self.spawn_on(driver, main)
    }

    /// As [`spawn`](Self::spawn), on `driver` instead of [`reactor`](Self::reactor).
    ///
    /// # Errors
    /// The thread cannot be started. If the kernel refuses the driver, the thread's result says so.
    pub fn spawn_on<T, F>(
        self,
        driver: IoDriver,
        main: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<JoinHandle<io::Result<T>>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let thread = thread::Builder::new().name(self.name.clone());
        thread.spawn(move || self.run_on(driver, main()))
    }

    /// Runs a future on this thread, and whatever that spawns, until that future ends.
    ///
    /// # Errors
    /// The kernel refuses an io_uring.
    ///
    /// # Panics
    /// The thread runs an executor already.
    pub fn run<T: 'static>(&self, main: impl Future<Output = T> + 'static) -> io::Result<T> {
        self.run_on(self.reactor.into(), main)
    }

    /// As [`run`](Self::run), on `driver` instead of [`reactor`](Self::reactor).
    ///
    /// # Errors
    /// The kernel refuses the driver.
    ///
    /// # Panics
    /// The thread runs an executor already.
    pub fn run_on<T: 'static>(&self, driver: IoDriver, main: impl Future<Output = T> + 'static) -> io::Result<T> {
        let current = Current::set(Executor::new(self, driver)?);
        let executor = &current.0;
        // Threads that were started before may run on other cores.
        set_affinity(self.core.as_slice())?;
        let result = Rc::new(Cell::new(None));
        let kept = Rc::clone(&result);
        let main = async move { kept.set(Some(main.await)) };
        executor.spawn(Priority::Normal, main).detach();
        match driver {
            IoDriver::Ring | IoDriver::Epoll => Ok(executor.run(self.spin, &result)),
            IoDriver::Glommio => on_glommio::run(executor, self, &result),
        }
    }
}

/// The executor of this thread while it runs, also if a task panics.
struct Current(Rc<Executor>);

impl Current {
    fn set(executor: Executor) -> Self {
        let executor = Rc::new(executor);
        let before = CURRENT.replace(Some(Rc::clone(&executor)));
        assert!(before.is_none(), "a thread runs one executor");
        Self(executor)
    }
}

impl Drop for Current {
    fn drop(&mut self) {
        self.0.end();
        CURRENT.take();
    }
}

/// Runs a future on this thread, and whatever that spawns, until that future ends.
///
/// # Errors
/// The host allows no further threads or open files.
pub fn block_on<T: 'static>(main: impl Future<Output = T> + 'static) -> io::Result<T> {
    Builder::default().run_on(IoDriver::best(), main)
}

impl Executor {
    fn new(settings: &Builder, driver: IoDriver) -> io::Result<Self> {
        let remote = Arc::new(Remote::new()?);
        Ok(Self {
            driver: Rc::new(Driver::new(driver, &settings.name, &remote, &settings.helper_cores)?),
            timers: Timers::default(),
            watches: SpinWaits::default(),
            remote,
            urgent: RefCell::default(),
            normal: RunQueue::new(1000),
            background: RunQueue::new(200),
            current: Cell::new(Priority::Normal),
            has_yielded: Cell::new(false),
            helpers: Helpers::start(&format!("{}-helper", settings.name), &settings.helper_cores)?,
            disk_helpers: Helpers::start(&format!("{}-disk", settings.name), &settings.helper_cores)?,
            busy: Cell::default(),
            woke: Cell::new(Instant::now()),
            now: Cell::new(Instant::now()),
        })
    }

    pub(crate) fn read_clock(&self) -> Instant {
        self.now.set(Instant::now());
        self.now.get()
    }

    /// Wakes the tasks whose timers were due at the last reading of the clock.
    pub(crate) fn fire_timers(&self) {
        self.timers.fire(self.now.get());
    }

    fn ready(&self, priority: Priority) -> &RefCell<VecDeque<Runnable>> {
        match priority {
            Priority::Urgent => &self.urgent,
            Priority::Normal => &self.normal.ready,
            Priority::Background => &self.background.ready,
        }
    }

    fn has_foreground_tasks(&self) -> bool {
        !self.normal.is_empty() || !self.urgent.borrow().is_empty()
    }

    fn spawn<T: 'static>(&self, priority: Priority, future: impl Future<Output = T> + 'static) -> Task<T> {
        let remote = Arc::clone(&self.remote);
        let schedule = move |task| wake(&remote, priority, task);
        let (runnable, task) = async_task::spawn_local(future, schedule);
        runnable.schedule();
        task
    }

    /// The loop of a thread that sleeps in its own driver.
    fn run<T>(&self, spin: Duration, result: &Cell<Option<T>>) -> T {
        let mut spinner = Spinner::default();
        self.watches.set_spin(spin);
        loop {
            self.run_tasks();
            if let Some(result) = result.take() {
                return result;
            }
            if self.has_tasks() {
                self.driver.turn();
                let now = self.read_clock();
                self.watches.check(|| now);
            } else if !self.watches.spins() {
                self.begin_sleep();
                if !self.has_tasks() {
                    self.driver.sleep(self.now.get(), self.timers.next());
                }
                self.end_sleep();
                self.watches.set_spin(spin);
            } else if !self.spin(spin, &mut spinner) {
                // Tasks with a watch run once more before the sleep, to ask for a wake-up.
                self.watches.set_spin(Duration::ZERO);
            }
            self.fire_timers();
        }
    }

    /// Busy-polls for work for up to `time`, and returns whether there is some. Completions, tasks
    /// from other threads and watches are all visible in memory, so polling a ring takes no system call.
    fn spin(&self, time: Duration, spinner: &mut Spinner) -> bool {
        self.driver.turn();
        let (began, timer) = (Instant::now(), self.timers.next());
        let mut now = began;
        let has_work = loop {
            if self.driver.hides_sockets() {
                self.driver.turn();
            }
            self.watches.check(|| now);
            if self.has_tasks() || self.driver.has_news() || timer.is_some_and(|due| now >= due) {
                break true;
            }
            if now - began >= time || !spinner.pause(now) {
                break false;
            }
            now = Instant::now();
        };
        self.busy.set(self.busy.get() + (began - self.woke.replace(now)));
        self.driver.turn();
        self.read_clock();
        has_work
    }

    /// Whether a task can run.
    pub(crate) fn has_tasks(&self) -> bool {
        self.has_foreground_tasks() || !self.background.is_empty() || self.remote.has_some()
    }

    /// To be called before the thread sleeps: from then on others signal it. Then it has to look for
    /// tasks once more.
    pub(crate) fn begin_sleep(&self) {
        self.remote.set_sleeps(true);
        self.busy.set(self.busy.get() + (self.now.get() - self.woke.get()));
    }

    /// To be called when it has slept.
    pub(crate) fn end_sleep(&self) {
        self.woke.set(self.read_clock());
        self.remote.set_sleeps(false);
    }

    /// Runs tasks for a while.
    pub(crate) fn run_tasks(&self) {
        for (priority, task) in self.remote.take() {
            self.ready(priority).borrow_mut().push_back(task);
        }
        let (normal, background) = (&self.normal, &self.background);
        let priority = match (self.has_foreground_tasks(), background.is_empty()) {
            (false, true) => return,
            (false, false) => Priority::Background,
            (true, false) if background.used.get() < normal.used.get() => Priority::Background,
            (true, _) => Priority::Normal,
        };
        self.current.set(priority);
        let began = self.now.get();
        let queue = if priority == Priority::Normal {
            // Each runs once, so that urgent tasks starve no others.
            let count = self.urgent.borrow().len();
            for _ in 0..count {
                self.run_next(Priority::Urgent);
            }
            normal
        } else {
            background
        };
        let took = loop {
            let is_empty = self.run_some(priority);
            let took = self.read_clock() - began;
            if is_empty || self.has_yielded.take() || took > SLICE || self.driver.has_news() {
                break took;
            }
        };
        let used = queue.charge(took);
        // Who had nothing to do gets no more for it later.
        for other in [normal, background] {
            if other.is_empty() {
                other.used.set(other.used.get().max(used));
            }
        }
    }

    /// Runs a few tasks; says whether none is left.
    fn run_some(&self, priority: Priority) -> bool {
        for _ in 0..TASKS {
            let has_run = self.run_next(priority) || priority == Priority::Normal && self.run_next(Priority::Urgent);
            if !has_run {
                return true;
            }
            if self.has_yielded.get() {
                return false;
            }
        }
        false
    }

    /// Runs one task, and returns false if there is none.
    fn run_next(&self, priority: Priority) -> bool {
        let next = self.ready(priority).borrow_mut().pop_front();
        next.map(Runnable::run).is_some()
    }

    /// Drops all tasks. Some are kept by others, which have to be dropped first.
    fn end(&self) {
        loop {
            drop(self.remote.end());
            drop(self.urgent.take());
            drop([&self.normal, &self.background].map(|queue| queue.ready.take()));
            self.timers.clear();
            self.watches.clear();
            self.driver.clear();
            if !self.has_foreground_tasks() && self.background.is_empty() {
                return;
            }
        }
    }
}

/// Lets a task run on its executor's thread.
fn wake(remote: &Arc<Remote>, priority: Priority, task: Runnable) {
    let mut task = Some(task);
    let _ = CURRENT.try_with(|current| {
        if let Ok(current) = current.try_borrow()
            && let Some(executor) = &*current
            && Arc::ptr_eq(&executor.remote, remote)
        {
            let mut ready = executor.ready(priority).borrow_mut();
            ready.extend(task.take());
        }
    });
    if let Some(task) = task {
        remote.push(priority, task);
    }
}

/// Runs a task on this thread, with the priority of the caller.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    with_current(|executor| executor.spawn(executor.current.get(), future))
}

/// Runs a task on this thread that waits for one slice of other tasks, however many are ready. The tasks that it
/// spawns are not urgent. A caller in the background gets a task in the background.
pub fn spawn_urgent<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    with_current(|executor| match executor.current.get() {
        Priority::Background => executor.spawn(Priority::Background, future),
        Priority::Urgent | Priority::Normal => executor.spawn(Priority::Urgent, future),
    })
}

/// Runs a task on this thread, with a lower priority than others.
pub fn spawn_background<T: 'static>(future: impl Future<Output = T> + 'static) -> Task<T> {
    with_current(|executor| executor.spawn(Priority::Background, future))
}

/// Runs work that takes long on a helper thread. It goes on if the future is dropped.
pub async fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    with_current(|executor| executor.helpers.run(work)).await
}

/// As [`spawn_blocking`], for calls that wait for the disk: on threads of their own, so that a slow
/// disk does not hold up computations, nor they the disk.
pub async fn spawn_disk_call<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    with_current(|executor| executor.disk_helpers.run(call)).await
}

/// Lets other tasks run first, and those that wait for I/O.
pub async fn yield_now() {
    let mut is_second = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut is_second, true) {
            return Poll::Ready(());
        }
        with_current(|executor| executor.has_yielded.set(true));
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Time that this thread neither slept nor spun since its executor started.
#[must_use]
pub fn busy() -> Duration {
    with_current(|executor| executor.busy.get() + executor.woke.get().elapsed())
}

/// When this thread's executor last read the clock, which it does when it wakes and after every few
/// tasks. It stands still while a task runs. On other threads it is the present time.
#[must_use]
pub fn turn_time() -> Instant {
    CURRENT.with_borrow(|current| {
        current
            .as_ref()
            .map_or_else(Instant::now, |executor| executor.now.get())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_turns_are_charged_by_their_shares() {
        for nanos in [1, 30, 999, 50_001] {
            let charged = [1000, 200].map(|shares| RunQueue::new(shares).charge(Duration::from_nanos(nanos)));
            assert_eq!(charged, [nanos, 5 * nanos]);
        }
    }
}
