//! The shards' threads: their CPUs, their start and their end.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use millrace_cluster::metadata::NodeId;
use millrace_runtime::{
    Builder, IoDriver,
    memory::{NodeMemory, PoolThread},
};
use millrace_settings::{ShardPlacement, StaticSettings};

use super::{
    ServeError,
    assemble::{FirstShard, OtherShard, Setup},
    linux::{self, LinuxStartup, Quic},
    signals,
};
use crate::{
    host::{cpu_plan::CpuPlan, cpus, doctor, io_driver, placement::ShardThreads, sizing::Sizing, topology::Topology},
    replication::services::LinuxQuic,
};

/// What a shard's thread runs.
pub(super) enum Role {
    First(FirstShard<LinuxQuic>, Box<LinuxStartup>),
    Other(OtherShard<LinuxQuic>),
}

impl Role {
    async fn run(self, data_dir: &Path, quic: &Quic) -> Result<(), ServeError> {
        let host = linux::new_host(data_dir)?;
        match self {
            Self::First(shard, mut startup) => shard.run(host, quic, &mut *startup).await,
            Self::Other(shard) => shard.run(host, quic).await,
        }
    }
}

/// Where and how a broker's threads run.
pub(super) struct Threads {
    pub(super) shard_cpus: Vec<usize>,
    pub(super) helper_cpus: Vec<usize>,
    allowed_cpus: Vec<usize>,
    placement: ShardPlacement,
    driver: IoDriver,
    spin: Duration,
}

impl Threads {
    /// Chooses the CPUs. If the shards' are reserved, the threads that exist leave them.
    pub(super) fn plan(
        topology: Topology,
        sizing: &Sizing,
        static_settings: &StaticSettings,
        node: NodeId,
    ) -> Result<Self, ServeError> {
        let settings = static_settings.broker(|_| None);
        let plan = CpuPlan::of(&topology, static_settings, sizing.shards, node)?;
        for warning in sizing.warning().into_iter().chain(plan.warning(&topology)) {
            tracing::warn!("{warning}");
        }
        tracing::info!(
            shard_cpus = cpus::format_list(&plan.shards),
            helper_cpus = cpus::format_list(&plan.helpers),
            "CPUs of the shards and of helper threads"
        );
        let mut placement = settings.shard_placement;
        if plan.is_reserved {
            placement = ShardPlacement::Pinned;
            cpus::confine_threads(&plan.helpers);
        }
        Ok(Self {
            shard_cpus: plan.shards,
            helper_cpus: plan.helpers,
            allowed_cpus: topology.allowed,
            placement,
            driver: io_driver::chosen(static_settings),
            spin: settings.spin,
        })
    }

    /// Runs a shard for each role until all have ended.
    pub(super) fn run(
        self,
        roles: impl Iterator<Item = Role>,
        setup: &Arc<Setup<LinuxQuic>>,
        quic: &Quic,
        memory: &NodeMemory,
    ) -> Result<(), ServeError> {
        let shard_threads = ShardThreads::start(self.placement, self.allowed_cpus)
            .map_err(|e| ServeError::Host(format!("cannot start the thread that watches the shards' cores: {e}")))?;
        let mut threads = Vec::new();
        for (shard, (cpu, role)) in self.shard_cpus.into_iter().zip(roles).enumerate() {
            let (setup, quic, shard_threads) = (Arc::clone(setup), quic.clone(), Arc::clone(&shard_threads));
            let executor = Builder {
                name: format!("shard-{shard}"),
                core: Some(cpu),
                helper_cores: cpus::of_own_helpers(&self.helper_cpus, cpu),
                spin: self.spin,
                ..Builder::default()
            };
            let memory = memory.clone();
            let mapper_cores = executor.helper_cores.clone();
            let thread = executor
                .spawn_on(self.driver, move || async move {
                    shard_threads.add_shard(cpu);
                    let result = match PoolThread::start(&memory, format!("shard-{shard}-pages"), mapper_cores) {
                        Ok(_pool) => role.run(&setup.shared.data_dir, &quic).await,
                        Err(error) => Err(ServeError::Host(format!(
                            "cannot start the thread that maps a shard's memory: {error}"
                        ))),
                    };
                    if let Err(error) = &result {
                        tracing::error!(shard, %error, "a shard failed; the broker stops");
                        setup.shared.stopping.store(true, Ordering::Release);
                        signals::wake_all(&setup.nodes);
                    }
                    result
                })
                .map_err(|e| ServeError::Executor(e.to_string()))?;
            threads.push(thread);
        }
        let mut result = Ok(());
        for thread in threads {
            let one = thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                .unwrap_or_else(|e| Err(ServeError::Executor(doctor::why_no_executor(&e))));
            if let (Ok(()) | Err(ServeError::Other), Err(error)) = (&result, one) {
                result = Err(error);
            }
        }
        result
    }
}
