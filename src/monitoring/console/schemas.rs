//! `/console/schemas`, `/console/subject` and `/console/schema`: what the built-in registry of this node tells the
//! viewer. The registry checks the viewer's ACLs.

use std::rc::Rc;

use hyper::StatusCode;
use millrace_broker::kafka::schemas::mailbox::{ApiRequest, subject_path};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    context::Console,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    viewer::Viewer,
};

#[derive(Serialize)]
struct Subjects {
    /// False without `registry.listen`.
    is_on: bool,
    #[serde(flatten)]
    page: Page<Row>,
}

/// A subject with its latest version.
#[derive(Serialize, Deserialize)]
struct Row {
    #[serde(alias = "subject")]
    name: String,
    version: i32,
    id: i32,
    #[serde(alias = "schemaType")]
    format: String,
}

#[derive(Serialize)]
struct Subject {
    name: String,
    versions: Vec<i32>,
    compatibility: Value,
    mode: Value,
}

async fn ask(console: &Console, viewer: &Viewer, request: ApiRequest) -> Result<String, RequestFailure> {
    viewer.require_login()?;
    let call = console.registry().await?.call(request, viewer.client().into());
    let response = call.await.map_err(RequestFailure::unavailable)?;
    match StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR) {
        StatusCode::OK => Ok(response.body),
        status => Err(RequestFailure::new(status, response.message())),
    }
}

async fn ask_for<T: DeserializeOwned>(
    console: &Console,
    viewer: &Viewer,
    request: ApiRequest,
) -> Result<T, RequestFailure> {
    serde_json::from_str(&ask(console, viewer, request).await?).map_err(RequestFailure::unavailable)
}

fn key<'a>(row: &'a Row, column: &'static str) -> Key<'a> {
    match column {
        "version" => row.version.into(),
        "id" => row.id.into(),
        "format" => Key::Text(&row.format),
        _ => Key::Text(&row.name),
    }
}

pub(super) async fn list(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let list = List::read(&mut query, &["name", "version", "id", "format"])?;
    query.finish()?;
    let is_on = console.lookups.has_built_in();
    let mut rows: Vec<Row> = Vec::new();
    if is_on {
        rows = ask_for(console, viewer, ApiRequest::latest_versions()).await?;
    }
    let page = list.page(rows, |row| list.matches(&row.name), key);
    json(&Subjects { is_on, page })
}

pub(super) async fn subject(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let name = query.required("name")?;
    query.finish()?;
    let path = subject_path(&name);
    let versions = ask_for(console, viewer, ApiRequest::get(format!("/subjects{path}/versions"))).await?;
    let mut config: Value = ask_for(
        console,
        viewer,
        ApiRequest::get(format!("/config{path}?defaultToGlobal=true")),
    )
    .await?;
    let mut mode: Value = ask_for(
        console,
        viewer,
        ApiRequest::get(format!("/mode{path}?defaultToGlobal=true")),
    )
    .await?;
    json(&Subject {
        name,
        versions,
        compatibility: config["compatibilityLevel"].take(),
        mode: mode["mode"].take(),
    })
}

/// A version, and what has changed since another one.
pub(super) async fn version(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let name = query.required("name")?;
    let request = ApiRequest::changes(&name, query.parsed("version")?, query.parsed("since")?);
    query.finish()?;
    Ok(ask(console, viewer, request).await?.into())
}
