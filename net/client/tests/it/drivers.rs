//! The driver on each runtime: who does the I/O, waiting, cancelling and dropping.

use std::{
    io::Read,
    net::{TcpListener, TcpStream},
    path::PathBuf,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use millrace_client::{Blocking, Config, driver::Driver};

use crate::{
    broker::{Cluster, PATIENCE, eventually},
    probe::{Probe, echo_megabytes},
};

fn patiently() -> Option<Instant> {
    Some(Instant::now() + PATIENCE)
}

fn round_trip(driver: &Driver<Probe, Blocking>, name: &str) {
    driver.with(|probe, _| probe.ask(name));
    driver.wait(patiently(), |probe, _| probe.take(name)).expect("in time");
}

fn keeper_of(driver: &Driver<Probe, Blocking>) -> PathBuf {
    eventually("the keeper's first step", || {
        driver.access(|probe| probe.keeper.is_some())
    });
    driver.access(|probe| probe.keeper.clone()).expect("it is there")
}

/// A server that accepts connections and never responds.
fn silent_server() -> (TcpListener, Config) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let config = Config::new(listener.local_addr().expect("an address").to_string());
    (listener, config)
}

fn expect_closed(mut stream: TcpStream) {
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream
        .read_to_end(&mut Vec::new())
        .expect("the client closes its socket");
}

#[test]
fn threads_share_a_driver() {
    let cluster = Cluster::shared();
    for spin in [Duration::ZERO, Duration::from_micros(50)] {
        let driver = &Probe::start(&cluster.config().spin(spin));
        thread::scope(|scope| {
            for caller in 0..4 {
                scope.spawn(move || (0..50).for_each(|round| round_trip(driver, &format!("n-{caller}-{round}"))));
            }
        });
    }
}

#[test]
fn requests_and_responses_may_exceed_the_socket_buffers() {
    let cluster = Cluster::shared();
    echo_megabytes(&cluster.config());
}

#[test]
fn changes_in_a_row_share_their_steps_and_the_keeper_takes_the_last() {
    const CHANGES: usize = 10_000;
    let cluster = Cluster::shared();
    let driver = Probe::start(&cluster.config());
    // First after a caller has relieved the keeper, then while the keeper sleeps.
    round_trip(&driver, "together");
    for _ in 0..2 {
        let before = driver.access(|probe| probe.steps);
        (0..CHANGES).for_each(|_| driver.soon(|_| {}));
        let steps = driver.access(|probe| probe.steps) - before;
        assert!(steps < CHANGES / 10, "{steps} steps");
        driver.soon(|probe| probe.ask("alone"));
        eventually("the response", || driver.access(|probe| probe.take("alone").is_some()));
    }
}

#[test]
fn the_keeper_works_when_no_caller_does() {
    let cluster = Cluster::shared();
    for spin in [Duration::ZERO, Duration::from_micros(50)] {
        let driver = Probe::start(&cluster.config().spin(spin));
        // First from the start, then after a caller has relieved it.
        for _ in 0..2 {
            driver.with(|probe, _| probe.ask("alone"));
            eventually("the response", || driver.access(|probe| probe.take("alone").is_some()));
            round_trip(&driver, "together");
        }
    }
}

#[cfg(not(millrace_portable))]
#[test]
fn the_keeper_sleeps_while_a_caller_polls() {
    let wake_ups = |thread: &std::path::Path| {
        let status = std::fs::read_to_string(thread.join("status")).expect("the keeper runs");
        let count = status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        count.expect("Linux").trim().parse::<u32>().expect("a number")
    };
    let cluster = Cluster::shared();
    let driver = Probe::start(&cluster.config().spin(Duration::from_micros(1)));
    let keeper = keeper_of(&driver);
    round_trip(&driver, "first");
    let (before, mut last_call, mut absences) = (wake_ups(&keeper), Instant::now(), 0);
    for _ in 0..300 {
        driver.with(|probe, _| probe.ask("polled"));
        loop {
            let echo = driver.try_now(|probe, _| probe.take("polled"));
            // On a busy host this thread may be away for so long that the keeper rightly takes over.
            absences += u32::from(last_call.elapsed() > Duration::from_millis(2));
            last_call = Instant::now();
            if echo.is_some() {
                break;
            }
            thread::sleep(Duration::from_micros(50));
        }
    }
    let count = wake_ups(&keeper) - before;
    assert!(count <= 10 + 6 * absences, "{count} wake-ups, {absences} absences");
}

#[test]
fn a_wait_ends_at_its_deadline_or_by_another_thread() {
    let (_server, config) = silent_server();
    let driver = Probe::start::<Blocking>(&config);
    let (start, time) = (Instant::now(), Duration::from_millis(20));
    assert_eq!(driver.wait(Some(start + time), |probe, _| probe.take("x")), None);
    assert!(start.elapsed() >= time);

    let (waits, is_waiting) = mpsc::channel();
    let deadline = Instant::now() + PATIENCE;
    thread::scope(|scope| {
        // One sleeps on the sockets, and the other one follows.
        for name in ["a", "b"] {
            let (driver, mut waits) = (&driver, Some(waits.clone()));
            scope.spawn(move || {
                driver.wait(Some(deadline), |probe, _| {
                    if let Some(waits) = waits.take() {
                        waits.send(()).expect("the test listens");
                    }
                    probe.take(name)
                })
            });
            is_waiting.recv().expect("it waits");
        }
        driver.with(|probe, _| probe.echoes.extend(["a", "b"].map(|name| Ok(vec![name.to_owned()]))));
    });
    assert!(Instant::now() < deadline && driver.access(|probe| probe.echoes.is_empty()));
}

#[test]
fn a_drop_does_not_block_and_leaves_nothing_behind() {
    let (server, config) = silent_server();
    let driver = Probe::start::<Blocking>(&config.request_timeout(Duration::from_millis(200)));
    let keeper = keeper_of(&driver);
    driver.with(|probe, _| probe.ask("never"));
    let (stream, _) = server.accept().expect("it connects");

    // The keeper holds the lock until the drop has returned.
    let ((begun, has_begun), (reply, is_replied)) = (mpsc::channel(), mpsc::channel());
    driver.access(|probe| probe.stall = Some((begun, is_replied)));
    has_begun.recv_timeout(PATIENCE).expect("a timer makes the keeper step");
    drop(driver);
    reply.send(()).expect("the keeper waits");

    expect_closed(stream);
    eventually("the keeper's end", || !keeper.exists());
}

#[cfg(any(feature = "tokio", feature = "glommio"))]
mod asynchronous {
    use futures_lite::future;
    use millrace_client::{Admin, AsyncRuntime, admin::NewTopic};

    use super::*;
    use crate::broker::unique;

    /// Calls, deadlines, cancellation and the drop on one runtime.
    async fn exercise<R: AsyncRuntime + Copy>(runtime: R, config: Config) {
        let (admin, name) = (
            Admin::with_runtime(&config, runtime).expect("it starts"),
            unique("async"),
        );
        admin.create_topic(&NewTopic::new(&name, 2)).await.expect("created");
        let (described, listed) = future::zip(admin.describe_topic(&name), admin.list_topics()).await;
        assert_eq!(described.expect("described").partitions.len(), 2);
        assert!(listed.expect("listed").contains(&name));

        // Each future is dropped after one poll or at a short deadline, and no response is lost.
        let driver = Probe::start::<R>(&config);
        let names: Vec<String> = (0..100).map(|index| format!("n-{index}")).collect();
        let (mut echoes, mut cancelled) = (Vec::new(), 0);
        for name in &names {
            driver.with(|probe, _| probe.ask(name));
            match future::poll_once(driver.wait(None, |probe, _| probe.echoes.pop_front())).await {
                Some(echo) => echoes.extend(echo),
                None => cancelled += 1,
            }
            let soon = Instant::now() + Duration::from_micros(100);
            echoes.extend(driver.wait(Some(soon), |probe, _| probe.echoes.pop_front()).await);
        }
        while echoes.len() < names.len() {
            echoes.push(
                driver
                    .wait(patiently(), |probe, _| probe.echoes.pop_front())
                    .await
                    .expect("in time"),
            );
        }
        assert_eq!(echoes.into_iter().flatten().flatten().collect::<Vec<_>>(), names);
        assert!(cancelled > 0);

        // A call that is dropped, with its client, still runs to its end.
        let (dropped, name) = (
            Admin::with_runtime(&config, runtime).expect("it starts"),
            unique("dropped"),
        );
        assert!(
            future::poll_once(dropped.create_topic(&NewTopic::new(&name, 1)))
                .await
                .is_none()
        );
        drop(dropped);
        let pause = || driver.wait(Some(Instant::now() + Duration::from_millis(10)), |_, _| None::<()>);
        let deadline = Instant::now() + PATIENCE;
        while admin.describe_topic(&name).await.is_err() {
            assert!(Instant::now() < deadline, "the topic is not created");
            pause().await;
        }

        // The task of a dropped client ends and closes its socket.
        let (server, silent) = silent_server();
        let abandoned = Probe::start::<R>(&silent.connect_timeout(10 * PATIENCE).request_timeout(10 * PATIENCE));
        abandoned.with(|probe, _| probe.network.refresh_metadata());
        let (stream, _) = server.accept().expect("it connects");
        let watcher = thread::spawn(|| expect_closed(stream));
        drop(abandoned);
        while !watcher.is_finished() {
            pause().await;
        }
        watcher.join().expect("the socket is closed");
    }

    #[cfg(feature = "tokio")]
    #[test]
    fn tokio_runs_a_client() {
        use millrace_client::{Error, Tokio};
        let cluster = Cluster::shared();
        let outside = Admin::with_runtime(&cluster.config(), Tokio).expect_err("there is no runtime");
        assert!(matches!(outside, Error::Runtime { .. }), "{outside}");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()
            .expect("a runtime");
        // Spawning proves that the futures are `Send`.
        runtime
            .block_on(runtime.spawn(exercise(Tokio, cluster.config())))
            .expect("no panic");
    }

    #[cfg(feature = "glommio")]
    #[test]
    fn glommio_runs_a_client() {
        let cluster = Cluster::shared();
        crate::on_glommio::run(exercise(millrace_client::Glommio, cluster.config()));
    }
}
