//! Completes `listeners` and `advertised.listeners` from each other and from the host's name.

use super::Image;
use crate::config::{
    errors::ConfigError,
    kafka_names::elements,
    listener_settings::{ADVERTISED, LISTENERS},
    sources::Sources,
};

/// `NAME://HOST:PORT`
#[derive(Clone, Copy)]
pub(super) struct Listener<'a> {
    pub(super) name: &'a str,
    pub(super) host: &'a str,
    pub(super) port: &'a str,
}

impl<'a> Listener<'a> {
    /// `None` if an element has another form, which [`Sources::finish`] reports.
    pub(super) fn all(list: &'a str) -> Option<Vec<Self>> {
        let one = |element: &'a str| {
            let (name, address) = element.split_once("://")?;
            let (host, port) = address.rsplit_once(':')?;
            Some(Self { name, host, port })
        };
        elements(list).map(one).collect()
    }

    fn at(self, host: &str) -> String {
        format!("{}://{host}:{}", self.name, self.port)
    }
}

pub(super) fn derive(image: &Image, sources: &mut Sources, host: &str) -> Result<(), ConfigError> {
    let advertised = image.explicit(sources, ADVERTISED);
    let Some(mut told) = Listener::all(advertised.as_ref().map_or("", |given| &given.value)) else {
        return Ok(());
    };
    if let Some(given) = &advertised
        && [LISTENERS, "kafka.listen"]
            .iter()
            .all(|name| image.explicit(sources, name).is_none())
    {
        let everywhere = Vec::from_iter(told.iter().map(|listener| listener.at("0.0.0.0")));
        sources.put(given.origin.clone(), LISTENERS, &everywhere.join(","))?;
    }
    let Some(listeners) = image
        .explicit(sources, LISTENERS)
        .filter(|_| sources.get("advertise").is_none())
    else {
        return Ok(());
    };
    for listener in Listener::all(&listeners.value).unwrap_or_default() {
        if !told.iter().any(|other| other.name.eq_ignore_ascii_case(listener.name)) {
            told.push(listener);
        }
    }
    let named = told.iter().map(|listener| match listener.host {
        "" | "0.0.0.0" | "[::]" => listener.at(host),
        given => listener.at(given),
    });
    let origin = advertised.as_ref().unwrap_or(&listeners).origin.clone();
    sources.put(origin, ADVERTISED, &Vec::from_iter(named).join(","))
}
