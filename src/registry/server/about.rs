//! The routes below `/v1/metadata`, by which tools learn whose registry this is. They need no schemas, and no right.

use millrace_schemas::Response;
use serde_json::json;

/// The name of Confluent's registry among the clusters, unless it is configured.
const REGISTRY_NAME: &str = "schema-registry";

/// `None` for any other request. `target` is the path and the query.
pub(crate) fn respond(method: &str, target: &str, cluster_id: &str) -> Option<Response> {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let topic = path.strip_prefix("/v1/metadata/").filter(|_| method == "GET")?;
    let body = match topic.trim_end_matches('/') {
        "id" => {
            let clusters = json!({ "kafka-cluster": cluster_id, "schema-registry-cluster": REGISTRY_NAME });
            json!({ "scope": { "path": [], "clusters": clusters } })
        }
        "version" => json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "millrace" }),
        "deployment" => json!({ "attributes": [] }),
        _ => return None,
    };
    Some(Response {
        status: 200,
        body: body.to_string(),
    })
}
