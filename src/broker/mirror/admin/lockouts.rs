//! What clients can do at the source and could not do here, for reasons that no mirror copies: users, the brokers'
//! settings, and resources without ACLs.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{Lane, Route};
use millrace_cluster::{
    access::{acl::ResourceType, scram::ScramMechanism},
    metadata::Image,
};
use millrace_net::kafka::messages::{
    DescribeConfigsRequest, DescribeUserScramCredentialsRequest, describe_configs::DescribeConfigsResource,
};
use millrace_settings::dynamic_value;

use crate::{
    mirror::{
        client::source::Source,
        metadata::{acl_plan::Site, acls::Listed, steward, topics::DEFAULT},
        model::{api::Bundle, error::abridged, stored::Spec},
        shared::state::Mirrors,
    },
    node::services::NodePlatform,
};

/// The resource type of a broker in DescribeConfigs.
const BROKER: i8 = 4;
const OPEN: &str = "allow.everyone.if.no.acl.found";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const SUPER_USERS: &str = "super.users";

/// Whether a client can do more with the source's value than with this cluster's.
type Exceeds = fn(&str, &str) -> bool;

/// Settings of brokers that clients depend on.
const COMPARED: &[(&str, Exceeds)] = &[
    ("auto.create.topics.enable", is_only_true),
    ("delete.topic.enable", is_only_true),
    ("group.max.session.timeout.ms", is_higher),
    ("group.min.session.timeout.ms", |theirs, ours| is_higher(ours, theirs)),
    ("offset.metadata.max.bytes", is_higher),
    ("offsets.retention.minutes", is_longer),
    (MECHANISMS, |theirs, ours| has_more(theirs, ours, ',')),
    ("sasl.kerberos.principal.to.local.rules", is_other_list),
    ("ssl.principal.mapping.rules", |theirs, ours| theirs != ours),
    (SUPER_USERS, |theirs, ours| has_more(theirs, ours, ';')),
    ("transaction.max.timeout.ms", is_higher),
];

fn is_only_true(theirs: &str, ours: &str) -> bool {
    (theirs, ours) == ("true", "false")
}

fn is_higher(theirs: &str, ours: &str) -> bool {
    theirs
        .parse::<i64>()
        .is_ok_and(|theirs| ours.parse().is_ok_and(|ours| theirs > ours))
}

/// -1 is no limit.
fn is_longer(theirs: &str, ours: &str) -> bool {
    ours != "-1" && (theirs == "-1" || is_higher(theirs, ours))
}

fn is_other_list(theirs: &str, ours: &str) -> bool {
    theirs.split(',').map(str::trim).ne(ours.split(','))
}

fn has_more(theirs: &str, ours: &str, separator: char) -> bool {
    let mut items = theirs.split(separator).map(str::trim);
    items.any(|item| !item.is_empty() && ours.split(separator).all(|own| own.trim() != item))
}

/// Settings of a broker of the source. Kafka hides the values of its authorizer's settings, and lists only those that
/// are set.
type Settings = BTreeMap<String, Option<String>>;

async fn settings(source: &Source, broker: i32) -> Option<Settings> {
    let names = COMPARED.iter().map(|(name, _)| *name).chain([OPEN]);
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER,
            resource_name: broker.to_string().into(),
            configuration_keys: Some(names.map(Into::into).collect()),
        }],
        ..Default::default()
    };
    let response = source
        .ask(Some(Route::new(broker, Lane::Metadata)), 1..=4, request)
        .await;
    let result = response.ok()?.results.pop().filter(|result| result.error_code == 0)?;
    let mut settings = result.configs;
    // Kafka's default is Kerberos, also in a cluster without logins.
    settings.retain(|setting| setting.name != MECHANISMS || setting.config_source != DEFAULT);
    let named = (settings.iter()).map(|setting| (setting.name.to_string(), setting.value.as_deref().map(Into::into)));
    Some(named.collect())
}

/// Notes for the clients of these topics and groups. What the source does not tell gets a note, too.
pub(super) async fn notes<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, spec): (&str, &Spec),
    source: &Source,
    moving: &Bundle,
) -> Vec<String> {
    let metadata = source.metadata(None, Some(Vec::new())).await.ok();
    let Some(broker) = metadata.and_then(|metadata| Some(metadata.brokers.first()?.node_id)) else {
        return vec!["the source does not respond, so its users and its brokers' settings are not compared".into()];
    };
    let (view, shared, access) = (mirrors.context.view(), &mirrors.context.shared, mirrors.access);
    let own = |name: &str| dynamic_value(&view.image, shared.node_id, name).unwrap_or(shared.static_settings.get(name));
    let (mut notes, theirs) = (Vec::new(), settings(source, broker).await);
    if access.is_on && spec.skips_acls {
        notes.push("the source's ACLs are not copied: allow its clients here with `millrace acl add`".into());
    } else if access.is_on {
        notes.extend(match Listed::read(source).await {
            Ok(listed) => without_acls(
                steward::site(mirrors, &view.image, name),
                &listed,
                theirs.as_ref(),
                moving,
            ),
            Err(error) => Some(format!("resources without ACLs are not named: {error}")),
        });
    }
    notes.extend(users(source, &view.image, own(MECHANISMS)).await);
    let Some(theirs) = theirs else {
        let note =
            "the brokers' settings are not compared: allow the mirror's user DescribeConfigs on the cluster there";
        return [notes, vec![note.into()]].concat();
    };
    for (name, exceeds) in COMPARED.iter().filter(|(name, _)| access.is_on || *name != SUPER_USERS) {
        let ours = own(name);
        notes.extend(match theirs.get(*name) {
            Some(None) => Some(format!(
                "the source hides its {name}: check that this cluster's allows as much"
            )),
            Some(Some(theirs)) if exceeds(theirs, ours) => Some(format!(
                "the source has {name}={theirs}, and this cluster {name}={ours}: change it here if clients depend on it"
            )),
            _ => None,
        });
    }
    if matches!(theirs.get(MECHANISMS), Some(Some(enabled)) if !has_more("PLAIN", enabled, ',')) {
        notes.push("Kafka does not list the users of PLAIN: create them here with `millrace user add`".into());
    }
    notes
}

/// Names the topics and groups that may be open to everybody at the source, and are not here.
fn without_acls(site: Site<'_>, listed: &Listed, settings: Option<&Settings>, moving: &Bundle) -> Option<String> {
    let setting = settings.map(|settings| settings.get(OPEN).map(Option::as_deref));
    let cause = match setting {
        _ if !listed.has_authorizer => "the source has no authorizer, so".to_owned(),
        Some(Some(Some("false"))) => return None,
        Some(Some(Some(_))) => format!("the source has {OPEN}=true, so"),
        _ => format!("if the source has {OPEN}=true, as Amazon MSK has by default,"),
    };
    let closed = |resource: ResourceType, label: &str, names: &BTreeSet<String>| {
        let names = abridged(site.closed_only_here(listed, resource, names));
        (!names.is_empty()).then(|| format!("the {label} {}", names.join(", ")))
    };
    let mut named = Vec::from_iter(closed(ResourceType::Topic, "topics", &moving.topics));
    named.extend(closed(ResourceType::Group, "groups", &moving.groups));
    let is_unset = listed.has_authorizer && setting == Some(None);
    if named.is_empty() && (site.is_open || is_unset) {
        return None;
    }
    let mut next = "add ACLs for their clients with `millrace acl add`".to_owned();
    if !site.is_open {
        named.push("transactional ids, new names and the cluster, unless they have an ACL".into());
        next += &format!(", or set {OPEN}=true here");
    }
    let named = named.join("; ");
    Some(format!(
        "{cause} everybody may use these there, but not here: {named}. To keep that, {next}"
    ))
}

/// Names the source's SCRAM users that could not log in here with the same mechanism.
async fn users(source: &Source, image: &Image, enabled: &str) -> Vec<String> {
    let response = source
        .ask(None, 0..=0, DescribeUserScramCredentialsRequest { users: None })
        .await;
    let Some(response) = response.ok().filter(|response| response.error_code == 0) else {
        return vec!["passwords cannot be copied, and the source does not list its users".into()];
    };
    let mut notes = Vec::new();
    for mechanism in ScramMechanism::ALL {
        let users = response.results.iter();
        let users = users.filter(|user| (user.credential_infos.iter()).any(|info| info.mechanism == mechanism.code()));
        let (name, mut users) = (mechanism.name(), Vec::from_iter(users.map(|user| &*user.user)));
        if !users.is_empty() && has_more(name, enabled, ',') {
            notes.push(format!(
                "users of the source log in with {name}: add it to {MECHANISMS} here"
            ));
        }
        users.retain(|user| image.credential(user, mechanism).is_none());
        if !users.is_empty() {
            notes.push(format!(
                "passwords cannot be copied: create these users with `millrace user add --mechanism {name}`: {}",
                users.join(", ")
            ));
        }
    }
    notes
}
