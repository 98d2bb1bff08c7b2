//! Start and stop of a broker, with its metrics, health checks and console.

use std::{io, sync::Arc};

#[doc(hidden)]
pub use millrace_broker::server::assemble;
pub use millrace_broker::server::{ServeError, first_user};
use millrace_broker::{
    config::{BrokerSettings, StaticSettings},
    kafka::service::{Clients, Service},
    router::Router,
    server::{self, Monitoring, MonitoringError},
    shard::context::Shared,
};
use millrace_monitoring::{self as monitoring, Bound, Monitor};

/// The socket of `admin.listen`, from when it is bound until its thread starts.
struct AdminSocket(Option<Bound>);

impl Monitoring for AdminSocket {
    fn bind(&mut self, given: &StaticSettings, settings: &BrokerSettings) -> Result<(), MonitoringError> {
        self.0 = monitoring::bind(given, settings)?;
        Ok(())
    }

    fn start(
        &mut self,
        services: Router<Service>,
        shared: Arc<Shared>,
        clients: Arc<Clients>,
        cores: &[usize],
    ) -> io::Result<()> {
        let monitor = Monitor {
            services,
            shared,
            clients,
        };
        monitoring::start(self.0.take(), monitor, cores)
    }
}

/// Runs a broker until it is told to stop.
///
/// # Errors
/// [`ServeError`].
pub fn serve(static_settings: StaticSettings) -> Result<(), ServeError> {
    serve_announcing(static_settings, |addresses| {
        format!("millrace: ready, Kafka clients connect to {}", addresses.join(", "))
    })
}

/// As [`serve`]. Once the broker is ready, it prints the line that `announcement` makes of the
/// addresses for clients.
///
/// # Errors
/// The broker cannot start, or does not stop in order.
pub fn serve_announcing(
    static_settings: StaticSettings,
    announcement: fn(&[String]) -> String,
) -> Result<(), ServeError> {
    server::run(static_settings, announcement, &mut AdminSocket(None))
}
