//! Start and stop of a broker, with its metrics, health checks, console and schema registry.

use std::{io, sync::Arc};

use millrace_broker::{
    kafka::service::{Clients, Service},
    router::Router,
    server::{self, Monitoring, MonitoringError, ServeError},
    shard::context::Shared,
};
use millrace_monitoring::{self as monitoring, Bound, Monitor};
use millrace_settings::{BrokerSettings, StaticSettings};

/// The sockets of `admin.listen` and `registry.listen`, from when they are bound until their threads start.
#[derive(Default)]
struct HttpSockets {
    admin: Option<Bound>,
    registry: Option<millrace_registry::BoundRegistry>,
}

impl Monitoring for HttpSockets {
    fn bind(&mut self, given: &StaticSettings, settings: &BrokerSettings) -> Result<(), MonitoringError> {
        // First, because the default of `admin.listen` gives way.
        self.registry = millrace_registry::bind(given)?;
        self.admin = monitoring::bind(given, settings)?;
        Ok(())
    }

    fn start(
        &mut self,
        services: Router<Service>,
        shared: Arc<Shared>,
        clients: Arc<Clients>,
        cores: &[usize],
    ) -> io::Result<()> {
        if let Some(registry) = self.registry.take() {
            registry.start(services.clone(), Arc::clone(&shared), Arc::clone(&clients), cores)?;
        }
        let monitor = Monitor {
            services,
            shared,
            clients,
        };
        monitoring::start(self.admin.take(), monitor, cores)
    }
}

/// Runs a broker until it is told to stop. Once it is ready, it prints the line that `announcement`
/// makes of the addresses for clients.
///
/// # Errors
/// The broker cannot start, or does not stop in order.
pub fn serve(static_settings: StaticSettings, announcement: fn(&[String]) -> String) -> Result<(), ServeError> {
    server::run(static_settings, announcement, &mut HttpSockets::default())
}
