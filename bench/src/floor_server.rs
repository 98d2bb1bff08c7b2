//! The floor: a server that does as little as a broker with durable acknowledgements can do. One
//! thread for each connection writes what has arrived to a prewritten file of its own, with one
//! durable direct write, and answers. It has no log and no index, and nothing can be read. Topics
//! with a `flush.messages` above 1 are written without a flush.
//!
//! A leader first forwards the requests to its followers, which are floors too, over plain TCP. It responds once they
//! have responded, and its own write has ended.

use std::{
    fs::{OpenOptions, create_dir_all, remove_file},
    io::{BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering},
    thread,
};

use bytes::{Buf, Bytes, BytesMut};
use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::{
    apis::{Api, SERVED},
    envelope,
    messages::{
        ApiVersionsRequest, ApiVersionsResponse, Body, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
        DeleteTopicsResponse, FetchRequest, FetchResponse, MetadataRequest, MetadataResponse, ProduceRequest,
        ProduceResponse,
        api_versions::ApiVersion,
        metadata::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
        produce::{PartitionProduceResponse, TopicProduceResponse},
    },
};

use crate::{
    Outcome,
    floor::{O_DIRECT, Prewritten},
    floor_ring,
};

/// APIs that ApiVersions names.
const ANSWERED: [Api; 6] = [
    Api::Produce,
    Api::Fetch,
    Api::Metadata,
    Api::ApiVersions,
    Api::CreateTopics,
    Api::DeleteTopics,
];
/// Bytes read from a socket at once, and most that a group takes.
pub(crate) const READ: usize = 1 << 20;

/// Partitions of the topic made last: the client asks for them in metadata.
static PARTITIONS: AtomicI32 = AtomicI32::new(1);
/// Whether it is to be flushed.
static FLUSHES: AtomicBool = AtomicBool::new(true);
static FOLLOWERS: AtomicUsize = AtomicUsize::new(0);
static FILES: AtomicU64 = AtomicU64::new(0);

/// Whether records of the topic made last are to be flushed.
pub(crate) fn flushes() -> bool {
    FLUSHES.load(Ordering::Relaxed)
}

/// A floor's cluster id is this, followed by the number of its followers.
const CLUSTER_ID: &str = "floor-with-followers-";

/// The number of nodes that write each request, if `cluster_id` is that of a floor.
pub(crate) fn nodes_in(cluster_id: &str) -> Option<usize> {
    let followers: u16 = cluster_id.strip_prefix(CLUSTER_ID)?.parse().ok()?;
    Some(usize::from(followers) + 1)
}

/// Options of `floor-server`.
#[derive(clap::Args, Clone)]
pub(crate) struct FloorServerOptions {
    /// New folder for its files.
    #[arg(long)]
    dir: PathBuf,
    /// Address to listen on. The floor has no logins, so keep it on a private network.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:0")]
    listen: String,
    /// Another floor that must have written each request before this one responds. May be repeated.
    #[arg(long = "follower", value_name = "HOST:PORT", conflicts_with = "event_loop")]
    followers: Vec<String>,
    /// One thread with one io_uring serves all connections, instead of one for each.
    #[arg(long)]
    event_loop: bool,
}

/// Serves until the process is ended. The port is printed.
///
/// # Errors
/// No port, no folder, or a follower that does not listen.
pub(crate) fn run(options: &FloorServerOptions) -> Outcome<()> {
    create_dir_all(&options.dir).map_err(|error| format!("{}: {error}", options.dir.display()))?;
    Followers::connect(&options.followers)?;
    FOLLOWERS.store(options.followers.len(), Ordering::Relaxed);
    let listener =
        TcpListener::bind(&options.listen).map_err(|error| format!("cannot listen on {}: {error}", options.listen))?;
    println!("ready on {}", listener.local_addr()?);
    if options.event_loop {
        return floor_ring::run(listener, &options.dir);
    }
    for stream in listener.incoming() {
        let stream = stream?;
        let options = options.clone();
        thread::spawn(move || {
            if let Err(error) = serve(stream, &options) {
                eprintln!("connection ended: {error}");
            }
        });
    }
    Ok(())
}

/// The connections over which a leader forwards the requests of one client.
struct Followers {
    streams: Vec<BufReader<TcpStream>>,
    unsent: Vec<u8>,
    response: Vec<u8>,
}

impl Followers {
    fn connect(addresses: &[String]) -> Outcome<Self> {
        let connect = |address: &String| match wire::connect(address) {
            Ok(stream) => Ok(BufReader::new(stream)),
            Err(error) => Err(format!(
                "cannot reach the follower {address}, which must start first: {error}"
            )),
        };
        Ok(Self {
            streams: addresses.iter().map(connect).collect::<Result<_, _>>()?,
            unsent: Vec::new(),
            response: Vec::new(),
        })
    }

    fn add(&mut self, frame: &[u8]) {
        if !self.streams.is_empty() {
            self.unsent.extend_from_slice(&(frame.len() as u32).to_be_bytes());
            self.unsent.extend_from_slice(frame);
        }
    }

    fn send(&mut self) -> Outcome<()> {
        for stream in &mut self.streams {
            stream.get_mut().write_all(&self.unsent)?;
        }
        self.unsent.clear();
        Ok(())
    }

    fn wait_for(&mut self, responses: usize) -> Outcome<()> {
        for stream in &mut self.streams {
            for _ in 0..responses {
                wire::answer(stream, &mut self.response)?;
            }
        }
        Ok(())
    }
}

/// A new file without a name, so that its space is free when its connection ends.
fn new_file(dir: &Path) -> Outcome<Prewritten> {
    let path = dir.join(FILES.fetch_add(1, Ordering::Relaxed).to_string());
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .custom_flags(O_DIRECT)
        .open(&path)?;
    remove_file(path)?;
    Prewritten::new(file)
}

fn serve(mut stream: TcpStream, options: &FloorServerOptions) -> Outcome<()> {
    stream.set_nodelay(true)?;
    let address = stream.local_addr()?;
    let mut followers = Followers::connect(&options.followers)?;
    let mut file = None;
    let mut piece = vec![0; READ];
    let mut unread = BytesMut::with_capacity(READ);
    let (mut payloads, mut answers) = (Vec::new(), BytesMut::new());
    loop {
        let mut frames = 0;
        while let Some(frame) = next_frame(&mut unread) {
            frames += 1;
            followers.add(&frame);
            answer(address, frame, &mut payloads, &mut answers)?;
            if payloads.len() >= READ {
                break;
            }
        }
        followers.send()?;
        if !payloads.is_empty() {
            let file = match &mut file {
                Some(file) => file,
                none => none.insert(new_file(&options.dir)?),
            };
            file.append(&payloads, flushes())?;
            payloads.clear();
        }
        followers.wait_for(frames)?;
        if !answers.is_empty() {
            stream.write_all(&answers)?;
            answers.clear();
        }
        if frames == 0 {
            let read = stream.read(&mut piece)?;
            if read == 0 {
                return Ok(());
            }
            unread.extend_from_slice(&piece[..read]);
        }
    }
}

pub(crate) fn next_frame(unread: &mut BytesMut) -> Option<Bytes> {
    let length = u32::from_be_bytes(*unread.first_chunk()?) as usize;
    if unread.len() < 4 + length {
        return None;
    }
    unread.advance(4);
    Some(unread.split_to(length).freeze())
}

pub(crate) fn answer(address: SocketAddr, frame: Bytes, payloads: &mut Vec<u8>, out: &mut BytesMut) -> Outcome<()> {
    let request = envelope::check(frame)?.decode()?;
    let (version, id) = (request.version, request.correlation_id);
    let encoded = match request.body {
        Body::Produce(request) => {
            let mut topics = Vec::with_capacity(request.topic_data.len());
            for topic in request.topic_data {
                let mut partitions = Vec::with_capacity(topic.partition_data.len());
                for data in topic.partition_data {
                    payloads.extend_from_slice(&data.records.unwrap_or_default());
                    partitions.push(PartitionProduceResponse {
                        index: data.index,
                        ..Default::default()
                    });
                }
                topics.push(TopicProduceResponse {
                    name: topic.name,
                    partition_responses: partitions,
                    ..Default::default()
                });
            }
            let response = ProduceResponse {
                responses: topics,
                ..Default::default()
            };
            envelope::encode::<ProduceRequest>(&response, version, id)?
        }
        Body::Fetch(_) => envelope::encode::<FetchRequest>(&FetchResponse::default(), version, id)?,
        Body::ApiVersions(_) => {
            let served = SERVED.iter().filter(|s| ANSWERED.contains(&s.api));
            let api_keys = served.map(|s| ApiVersion {
                api_key: s.api as i16,
                min_version: s.offered_from,
                max_version: s.max,
            });
            let response = ApiVersionsResponse {
                api_keys: api_keys.collect(),
                ..Default::default()
            };
            envelope::encode::<ApiVersionsRequest>(&response, version, id)?
        }
        Body::Metadata(request) => {
            let partitions: Vec<_> = (0..PARTITIONS.load(Ordering::Relaxed))
                .map(|index| MetadataResponsePartition {
                    partition_index: index,
                    leader_id: 0,
                    ..Default::default()
                })
                .collect();
            let topics = request
                .topics
                .unwrap_or_default()
                .into_iter()
                .map(|t| MetadataResponseTopic {
                    name: t.name,
                    partitions: partitions.clone(),
                    ..Default::default()
                });
            let response = MetadataResponse {
                brokers: vec![MetadataResponseBroker {
                    node_id: 0,
                    host: ByteString::from(address.ip().to_string()),
                    port: address.port().into(),
                    rack: None,
                }],
                cluster_id: Some(format!("{CLUSTER_ID}{}", FOLLOWERS.load(Ordering::Relaxed)).into()),
                topics: topics.collect(),
                ..Default::default()
            };
            envelope::encode::<MetadataRequest>(&response, version, id)?
        }
        Body::CreateTopics(request) => {
            let topic = request.topics.first();
            let flush = topic.and_then(|t| t.configs.iter().find(|c| *c.name == *"flush.messages"));
            let relaxed = flush.is_some_and(|c| c.value.as_deref().is_some_and(|v| v != "1"));
            FLUSHES.store(!relaxed, Ordering::Relaxed);
            PARTITIONS.store(topic.map_or(1, |t| t.num_partitions), Ordering::Relaxed);
            envelope::encode::<CreateTopicsRequest>(&CreateTopicsResponse::default(), version, id)?
        }
        Body::DeleteTopics(_) => {
            envelope::encode::<DeleteTopicsRequest>(&DeleteTopicsResponse::default(), version, id)?
        }
        _ => return Err(format!("the floor does not answer {:?}", request.api).into()),
    };
    out.extend_from_slice(&encoded.bytes);
    Ok(())
}
