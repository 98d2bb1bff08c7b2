//! The registry's routes at `registry.listen`, and the limits of their bodies.

use std::{rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    Method, StatusCode,
    body::{Body, Incoming},
    header::{CONTENT_TYPE, HeaderValue},
    http::request::Parts,
};
use millrace_broker::kafka::auth::authorizer::Access as Client;
use millrace_http::{GateRefusal, PortLimits, Routes, Sender, TRANSFER_TIME};
use millrace_schemas::{Call, Response, limits::REQUEST_BYTES_MAX};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::front::Front;

/// Memory for the bodies of requests, and as much for unread responses.
const BODIES_BYTES_MAX: usize = 64 << 20;
/// Bytes of a body that its connection may have without a part of that memory.
const SMALL_BODY_BYTES: usize = 32 << 10;

pub(crate) struct Api {
    front: Rc<Front>,
    request_memory: Semaphore,
    response_memory: Arc<Semaphore>,
}

impl Routes for Api {
    const LIMITS: PortLimits = PortLimits {
        connections_max: 1024,
        connections_max_per_address: 256,
        is_for_clients: true,
        // A token fits.
        head_bytes_max: 32 << 10,
        idle_time: Duration::from_secs(30),
        keep_alive_time: Duration::from_secs(60),
        connection_time: Duration::from_secs(150),
    };

    async fn respond(&self, head: &Parts, body: &mut Incoming, sender: Sender) -> millrace_http::Response {
        let served = self.serve(head, body, sender.access).await;
        self.encode(served.unwrap_or_else(|refusal| refusal))
    }

    fn refuse(&self, refusal: &GateRefusal) -> millrace_http::Response {
        self.encode(Response::error(refusal.status().as_u16().into(), &refusal.to_string()))
    }
}

impl Api {
    pub(crate) fn new(front: Rc<Front>) -> Self {
        Self {
            front,
            request_memory: Semaphore::new(BODIES_BYTES_MAX),
            response_memory: Arc::new(Semaphore::new(BODIES_BYTES_MAX)),
        }
    }

    async fn serve(&self, head: &Parts, body: &mut Incoming, client: Client) -> Result<Response, Response> {
        let expected_bytes = body.size_hint().upper().unwrap_or(REQUEST_BYTES_MAX as u64);
        let reserved_bytes = expected_bytes.min(REQUEST_BYTES_MAX as u64) as usize;
        let memory = self.request_memory.acquire_many(charge(reserved_bytes));
        let _memory = timeout(TRANSFER_TIME, memory).await.map_err(|_| out_of_memory())?;
        let body = match timeout(TRANSFER_TIME, Limited::new(body, REQUEST_BYTES_MAX).collect()).await {
            Ok(Ok(body)) => body.to_bytes().into(),
            Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(Call::too_long()),
            Ok(Err(error)) => {
                return Err(Response::error(
                    400,
                    &format!("the request's body is malformed: {error}"),
                ));
            }
            Err(_) => return Err(Response::error(408, "the request's body has not arrived in time")),
        };
        let target = head
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str())
            .to_owned();
        let method = if head.method == Method::HEAD {
            Method::GET
        } else {
            head.method.clone()
        };
        let front = Rc::clone(&self.front);
        // In a task of its own, which a failure of the connection does not end.
        let served =
            tokio::task::spawn_local(async move { front.serve(method.as_str(), &target, body, client.into()).await });
        Ok(served.await.expect("a panic ends the process"))
    }

    fn encode(&self, response: Response) -> millrace_http::Response {
        let memory = Arc::clone(&self.response_memory).try_acquire_many_owned(charge(response.body.len()));
        let (response, memory) = match memory {
            Ok(memory) => (response, Some(memory)),
            Err(_) => (out_of_memory(), None),
        };
        self.front.count(&response);
        let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut encoded = hyper::Response::new(Full::new(Bytes::from_owner(Unread {
            body: response.body,
            _memory: memory,
        })));
        *encoded.status_mut() = status;
        let headers = encoded.headers_mut();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/vnd.schemaregistry.v1+json"),
        );
        encoded
    }
}

/// What a body of this length takes of [`BODIES_BYTES_MAX`].
fn charge(bytes: usize) -> u32 {
    if bytes <= SMALL_BODY_BYTES {
        0
    } else {
        bytes.min(BODIES_BYTES_MAX) as u32
    }
}

fn out_of_memory() -> Response {
    Response::error(503, "the registry is busy with other large requests; try again")
}

/// A response's body, which has its memory until it is sent.
struct Unread {
    body: String,
    _memory: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Unread {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}
