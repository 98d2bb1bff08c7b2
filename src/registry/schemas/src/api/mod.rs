//! Confluent's REST API, as `(store, request) → (records, response)`.

mod access;
mod changes;
mod delete;
mod error;
mod list;
mod parsing;
mod proposal;
mod query;
mod read;
mod references;
mod register;
mod request;
mod response;
mod route;
mod settings;

use serde_json::json;

pub(crate) use self::read::has_version;
use self::{
    access::Rights,
    error::Refusal,
    query::Query,
    request::RegistryRequest,
    route::{Chosen, IdRoute, Route, SettingRoute, SubjectRoute},
};
pub use self::{
    access::{Access, Operation, Unrestricted},
    response::{Decision, Response},
};
use crate::{
    formats::{Budget, Format},
    limits::REQUEST_BYTES_MAX,
    store::{Context, Store, Subject},
};

/// An HTTP request to the registry.
#[derive(Debug)]
pub struct Call {
    route: Route,
    context: Option<Context>,
    query: Query,
    body: Vec<u8>,
}

impl Call {
    /// `target` is the path and the query, as they were sent.
    ///
    /// # Errors
    /// The response, if no state of the registry could serve the request.
    pub fn parse(method: &str, target: &str, body: Vec<u8>) -> Result<Self, Response> {
        if body.len() > REQUEST_BYTES_MAX {
            return Err(Self::too_long());
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let routed = route::parse(method, path)?;
        Ok(Self {
            route: routed.route,
            context: routed.context,
            query: Query::parse(query)?,
            body,
        })
    }

    /// The response to a body of more than [`REQUEST_BYTES_MAX`].
    #[must_use]
    pub fn too_long() -> Response {
        let bytes_max = REQUEST_BYTES_MAX;
        Refusal::LongRequest { bytes_max }.into()
    }

    /// Whether the decision may hold on a store that is behind the log.
    fn is_lookup_by_id(&self) -> bool {
        matches!(
            self.route,
            Route::Id(_, IdRoute::Schema | IdRoute::Text) | Route::Guid(_)
        )
    }

    /// What the call does. Only a call that describes never has records.
    #[must_use]
    pub fn operation(&self) -> Operation {
        match self.route {
            Route::Subject(_, SubjectRoute::Register) => Operation::Write,
            Route::Subject(_, SubjectRoute::Delete | SubjectRoute::DeleteVersion(_)) => Operation::Delete,
            Route::DeleteContext(_)
            | Route::Config(_, SettingRoute::Set | SettingRoute::Remove)
            | Route::Mode(_, SettingRoute::Set | SettingRoute::Remove) => Operation::AlterConfigs,
            _ => Operation::Describe,
        }
    }

    /// Whether a second decision changes nothing more than the first one has.
    pub(crate) fn is_repeatable(&self) -> bool {
        !matches!(
            self.route,
            Route::Subject(_, SubjectRoute::DeleteVersion(Chosen::Latest))
        )
    }

    /// Decides the call without changing anything. It takes at most
    /// [`STEPS_MAX`](crate::limits::STEPS_MAX) steps for the request's schema.
    #[must_use]
    pub fn decide(&self, store: &Store, access: &dyn Access) -> Decision {
        self.decide_within(store, access, Budget::new())
    }

    /// The response, if a store that may be behind the log can give it in a moment.
    pub(crate) fn look_up(&self, store: &Store, access: &dyn Access) -> Option<Response> {
        let decision = self
            .is_lookup_by_id()
            .then(|| self.decide_within(store, access, Budget::small()))?;
        decision.holds_if_behind.then_some(decision.response)
    }

    fn decide_within(&self, store: &Store, access: &dyn Access, budget: Budget) -> Decision {
        let mut request = RegistryRequest {
            store,
            rights: Rights { access, store },
            context: self.context.as_ref(),
            query: &self.query,
            body: &self.body,
            budget,
            preparation_steps: 0,
        };
        let decision = dispatch(&mut request, &self.route).unwrap_or_else(|refusal| Response::from(refusal).into());
        assert!(
            decision.records.is_empty() || self.operation() != Operation::Describe,
            "{:?}",
            self.route
        );
        assert!(!decision.holds_if_behind || self.is_lookup_by_id(), "{:?}", self.route);
        decision
    }
}

fn dispatch(request: &mut RegistryRequest<'_>, route: &Route) -> Result<Decision, Refusal> {
    match route {
        Route::Root => Ok(Decision::json(&json!({}))),
        Route::Formats => Ok(Decision::json(&Format::ALL)),
        Route::Associations => Ok(Decision::json(&json!([]))),
        Route::Contexts => Ok(list::contexts(request)),
        Route::DeleteContext(context) => delete::context(request, context),
        Route::Subjects => Ok(list::subjects(request)),
        Route::Schemas => list::schemas(request),
        Route::Id(id, route) => read::by_id(request, *id, *route),
        Route::Guid(guid) => read::by_guid(request, *guid),
        Route::IdsOfGuid(guid) => read::ids_of_guid(request, *guid),
        Route::Subject(subject, route) => dispatch_of_subject(request, subject, *route),
        Route::Config(subject, route) => settings::config(request, subject, *route),
        Route::Mode(subject, route) => settings::mode(request, subject, *route),
    }
}

fn dispatch_of_subject(
    request: &mut RegistryRequest<'_>,
    named: &Subject,
    route: SubjectRoute,
) -> Result<Decision, Refusal> {
    let subject = &match route {
        SubjectRoute::Version(Chosen::Number(number)) | SubjectRoute::Text(Chosen::Number(number)) => {
            references::subject_for(request.store, &named.version(number))
        }
        _ => request.store.follow_alias(named),
    };
    match route {
        SubjectRoute::Versions => list::versions(request, subject),
        SubjectRoute::Version(chosen) => read::version(request, subject, chosen),
        SubjectRoute::Text(chosen) => read::text(request, subject, chosen),
        SubjectRoute::Referrers(chosen) => read::referrers(request, subject, chosen),
        SubjectRoute::Changes(chosen) => changes::changes(request, subject, chosen),
        SubjectRoute::WithMetadata => read::with_metadata(request, subject),
        SubjectRoute::LookUp => register::look_up(request, subject),
        SubjectRoute::Register => register::register(request, subject, &named.context),
        SubjectRoute::Check(chosen) => register::check(request, subject, chosen),
        SubjectRoute::Delete => delete::subject(request, subject),
        SubjectRoute::DeleteVersion(chosen) => delete::version(request, subject, chosen),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(store: &Store, target: &str, text: &str, budget: Budget) -> Decision {
        let body = json!({ "schema": text }).to_string();
        let call = Call::parse("POST", target, body.into()).expect("a route");
        call.decide_within(store, &Unrestricted, budget)
    }

    #[test]
    fn a_schema_that_was_sent_before_is_not_parsed_again() {
        const REGISTER: &str = "/subjects/orders/versions";
        const TEXT: &str =
            r#"{ "name": "Order", "type": "record", "fields": [{"name": "id", "type": "long", "b": 1, "a": 2}] }"#;
        let mut store = Store::default();
        for record in decide(&store, REGISTER, TEXT, Budget::new()).records {
            store.apply(store.log_end(), &record).expect("its own record");
        }
        let without_steps = |target: &str, text: &str| {
            let mut budget = Budget::new();
            budget.spend(crate::limits::STEPS_MAX).expect("it has so many");
            decide(&store, target, text, budget).response
        };
        assert_eq!(without_steps(REGISTER, TEXT).status, 422);
        let known = decide(&store, REGISTER, TEXT, Budget::new()).response;
        assert_eq!((known.status, without_steps(REGISTER, TEXT).body), (200, known.body));
        assert_eq!(without_steps("/subjects/orders", TEXT).status, 200);
        // These could be printed differently.
        assert_eq!(without_steps(REGISTER, &TEXT.replace("long", "int")).status, 422);
        assert_eq!(
            without_steps("/subjects/orders/versions?normalize=true", TEXT).status,
            422
        );
    }
}
