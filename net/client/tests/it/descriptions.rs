//! What `#[derive(Value)]` describes: stored bytes, differences, and values as JSON.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use millrace_client::{
    Value,
    typed::{
        Description, LayoutId, ValueSerializer,
        layout::{DescriptionError, JsonError},
    },
};
use rkyv::{
    Archive, Serialize,
    rancor::{BoxedError, Source},
    ser::{Allocator, Writer},
    validation::ArchiveContext,
    with::{AsBox, Inline, Niche, Skip},
};
use serde_json::json;

fn of<T: Value>() -> &'static Description {
    T::LAYOUT.expect("it is derived")()
}

fn archive<T: for<'w, 'a> Serialize<ValueSerializer<'w, 'a>>>(value: &T) -> Vec<u8> {
    let mut bytes = bytes::BytesMut::new();
    let writer = millrace_client::typed::ValueWriter::new(&mut bytes);
    rkyv::api::high::to_bytes_in::<_, BoxedError>(value, writer).expect("serializable");
    bytes.to_vec()
}

fn shown(description: &Description, archive: &[u8]) -> Result<String, JsonError> {
    let mut out = b"kept".to_vec();
    let result = description.write_json(archive, &mut out, 10_000);
    let json = String::from_utf8(out.split_off(4)).expect("text");
    assert_eq!((&out[..], json.is_empty()), (&b"kept"[..], result.is_err()));
    result.map(|()| json)
}

#[derive(Archive, Serialize, Value)]
#[repr(u8)]
enum Side {
    Buy = 3,
    Sell(u8, i64),
    r#Swap { r#for: Wrapped<f32> } = 9,
}

#[derive(Archive, Serialize, Value)]
#[rkyv(archived = Stored, derive(Debug), compare(PartialEq))]
struct Id(u16);

#[derive(Archive, Serialize, Value)]
struct Wrapped<T> {
    inner: T,
}

#[derive(Archive, Serialize, Value)]
#[value(name = "test.Everything", version = 3)]
struct Everything<'a> {
    flag: bool,
    numbers: (u8, i16, u64, i128, f64, usize),
    letter: char,
    texts: Vec<String>,
    boxed: Box<str>,
    shared: Arc<[Option<Id>]>,
    sides: [Side; 3],
    outcome: Result<(), Box<Duration>>,
    map: HashMap<String, u32>,
    #[rkyv(with = Inline)]
    borrowed: &'a u32,
    #[rkyv(with = AsBox)]
    moved: f32,
    #[rkyv(with = Skip)]
    _skipped: u64,
    #[rkyv(with = Niche)]
    #[value(opaque = "niche 1")]
    niched: Option<Box<u8>>,
}

fn everything() -> Everything<'static> {
    Everything {
        flag: true,
        numbers: (1, -2, u64::MAX, i128::MIN, 0.1, 6),
        letter: 'é',
        texts: ["", "8 bytes.", "a \"quote\"\n", &"long ".repeat(20)]
            .map(Into::into)
            .into(),
        boxed: "boxed".into(),
        shared: [None, Some(Id(7))].into(),
        sides: [
            Side::Buy,
            Side::Sell(1, -1),
            Side::Swap {
                r#for: Wrapped { inner: 0.1 },
            },
        ],
        outcome: Err(Duration::new(1, 2).into()),
        map: HashMap::new(),
        borrowed: &5,
        moved: f32::NAN,
        _skipped: 1,
        niched: None,
    }
}

#[derive(Archive, Serialize, Value)]
#[rkyv(serialize_bounds(__S: Writer + Allocator, __S::Error: Source))]
#[rkyv(bytecheck(bounds(__C: ArchiveContext, __C::Error: Source)))]
struct Tree {
    #[rkyv(omit_bounds)]
    children: Vec<Tree>,
}

/// Records and their topic keep these bytes for ever.
#[test]
fn a_description_and_its_id_have_the_stored_bytes() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("layout/tests");
    let description = of::<Everything>();
    let stored = |name| fs::read(folder.join(name)).expect("a golden file");
    assert_eq!(description.text(), stored("everything.description.json"));
    assert_eq!(description.id().to_string(), "c258041444c190ca");
    let parsed = Description::parse(*description.id(), description.text()).expect("valid");
    assert_eq!((parsed.name(), parsed.version()), ("test.Everything", 3));
    assert_eq!(
        shown(&parsed, &stored("everything.rkyv")).map(Vec::from),
        Ok(stored("everything.json"))
    );
}

#[test]
fn a_value_is_shown_as_serde_would_write_it() {
    let text = shown(of::<Everything>(), &archive(&everything())).expect("shown");
    let numbers = format!(r#""numbers":[1,-2,{},{},0.1,6],"#, u64::MAX, i128::MIN);
    assert!(text.contains(&numbers), "{text}");
    let rest: serde_json::Value = serde_json::from_str(&text.replace(&numbers, "")).expect("JSON");
    let expected = json!({
        "flag": true, "letter": "é", "texts": ["", "8 bytes.", "a \"quote\"\n", "long ".repeat(20)], "boxed": "boxed",
        "shared": [null, 7], "sides": ["Buy", {"Sell": [1, -1]}, {"Swap": {"for": {"inner": 0.1}}}],
        "outcome": {"Err": {"secs": 1, "nanos": 2}}, "map": {}, "borrowed": 5, "moved": "NaN",
        "_skipped": null, "niched": "<niche 1>",
    });
    assert_eq!(rest, expected);
}

/// The JSON of a value, as the only field of a type.
macro_rules! json_of {
    ($type:ty, $value:expr) => {{
        #[derive(Archive, Serialize, Value)]
        struct Only($type);
        let (mut out, value) = (Vec::new(), Only($value));
        of::<Only>()
            .write_json(&archive(&value), &mut out, 1 << 20)
            .expect("shown");
        (
            serde_json::from_slice::<serde_json::Value>(&out).expect("JSON"),
            value.0,
        )
    }};
}

#[test]
fn maps_sets_and_addresses_are_shown_as_serde_would_write_them() {
    macro_rules! check {
        ($($type:ty = $value:expr;)*) => {$(
            let (shown, value) = json_of!($type, $value);
            assert_eq!(shown, json!(value), "{}", stringify!($type));
        )*};
    }
    // A tree gets another level at 6, 36 and 216 entries.
    for len in (0..45).chain([215, 216, 250_u8]) {
        let ip = |n| {
            if n % 2 == 0 {
                IpAddr::from([n; 4])
            } else {
                IpAddr::from([n; 16])
            }
        };
        check! {
            HashMap<String, u64> = (0..len).map(|n| ("key ".repeat(n.into()), n.into())).collect();
            HashMap<u64, u8> = (0..len).map(|n| (n.into(), n)).collect();
            HashMap<IpAddr, SocketAddr> = (0..len).map(|n| (ip(n), SocketAddr::new(ip(n), 9092))).collect();
            HashMap<u8, BTreeSet<i16>> = (0..len).map(|n| (n, (0..i16::from(n % 9)).collect())).collect();
            BTreeMap<u8, u8> = (0..len).map(|n| (n, !n)).collect();
            BTreeMap<u8, Option<(u8, u128)>> = (0..len).map(|n| (n, Some((n, 7)))).collect();
            BTreeMap<u64, Result<[u8; 3], u16>> = (0..len).map(|n| (n.into(), Ok([n; 3]))).collect();
            BTreeMap<Box<str>, HashMap<bool, ()>> = (0..len).map(|n| (n.to_string().into(), [(true, ())].into())).collect();
            BTreeSet<char> = (0..len).map(char::from).collect();
        }
    }
    check! {
        HashSet<String> = ["only".into()].into();
        (Ipv4Addr, Ipv6Addr, SocketAddr) = (Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST, "[fe80::1%3]:80".parse().expect("valid"));
    }
    let (pairs, _) = json_of!(BTreeMap<(u8, i32), bool>, [((1, -1), true), ((2, 0), false)].into());
    assert_eq!(pairs, json!([[[1, -1], true], [[2, 0], false]]));
}

#[test]
fn a_map_whose_entries_cannot_be_placed_is_shown_by_its_name() {
    #[derive(Archive, Serialize, Value)]
    struct Hidden(#[value(opaque = "a number")] u64);
    #[derive(Archive, Serialize, Value)]
    #[rkyv(attr(repr(align(16))))]
    struct Raised(u8);
    assert_eq!(json_of!(HashMap<u8, Hidden>, [(1, Hidden(2))].into()).0, "<HashMap>");
    assert_eq!(json_of!(BTreeMap<u8, Raised>, [(1, Raised(2))].into()).0, "<BTreeMap>");
}

#[test]
fn damaged_maps_are_refused_or_shown_as_json() {
    #[derive(Archive, Serialize, Value)]
    struct Both(HashMap<u8, u16>, BTreeMap<u8, u16>);
    let entries = || (0..12).map(|n| (n, 7));
    let sound = archive(&Both(entries().collect(), entries().collect()));
    let mut refused = 0;
    for (position, byte) in (0..sound.len()).flat_map(|position| [0, 1, 0x7f, 0xff].map(|byte| (position, byte))) {
        let mut damaged = sound.clone();
        damaged[position] = byte;
        match shown(of::<Both>(), &damaged) {
            Ok(text) => assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}"),
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 50, "{refused}");

    // Empty buckets take time, and write nothing.
    #[derive(Archive, Value)]
    struct Sparse(#[allow(dead_code)] HashSet<()>);
    let table = [-20_000, 1, 20_000_i32].map(i32::to_le_bytes).concat();
    let sparse = shown(of::<Sparse>(), &[vec![0xff; 20_000], table].concat());
    assert_eq!(sparse, Err(JsonError::TooLarge { bytes_max: 10_000 }));
}

#[test]
fn a_difference_names_its_field() {
    macro_rules! difference {
        ({ $($read:item)* } { $($written:item)* }) => {{
            mod read { $(#[derive(rkyv::Archive, millrace_client::Value)] #[allow(dead_code)] $read)* }
            mod written { $(#[derive(rkyv::Archive, millrace_client::Value)] #[allow(dead_code)] $written)* }
            let (read, written) = (of::<read::T>(), of::<written::T>());
            let difference = read.difference(written);
            assert_eq!(difference.is_none(), read.id() == written.id());
            difference.unwrap_or_default()
        }};
    }
    assert_eq!(
        difference!({ pub(super) struct T { a: u64, cents: u64 } } { pub(super) struct T { a: u64, cents: f64 } }),
        "field `cents` is f64, not u64"
    );
    assert_eq!(
        difference!({ pub(super) struct T { lines: Vec<Line> } struct Line { item: u32, count: u32 } }
                    { pub(super) struct T { lines: Vec<Line> } struct Line { item: u32, discount: u32, count: u32 } }),
        "it also has the field `lines[].discount`"
    );
    assert_eq!(
        difference!({ pub(super) struct T { a: Option<Box<(u8, i32)>> } } { pub(super) struct T { a: Option<Box<(u8, u32)>> } }),
        "field `a.1` is u32, not i32"
    );
    assert_eq!(
        difference!({ pub(super) struct T { a: u8, b: u8 } } { pub(super) struct T { a: u8 } }),
        "it lacks the field `b`"
    );
    assert_eq!(
        difference!({ pub(super) enum T { A, B } } { pub(super) enum T { B, A } }),
        "it has the variant `B` in the place of `A`"
    );
    assert_eq!(
        difference!({ pub(super) enum T { A, B } } { pub(super) enum T { A, B = 2 } }),
        "variant `B` has the tag 2, not 1"
    );
    assert_eq!(
        difference!({ pub(super) struct T { a: std::collections::BTreeMap<u8, i8> } }
                    { pub(super) struct T { a: std::collections::BTreeMap<u8, u8> } }),
        "field `a[]` is u8, not i8"
    );
    assert_eq!(
        difference!({ pub(super) struct T { a: A, b: A } struct A(u8); }
                    { pub(super) struct T { a: B, b: C } struct B(u8); struct C(u8); }),
        ""
    );
}

#[test]
fn depth_and_size_are_limited() {
    let tree = |depth| (0..depth).fold(Tree { children: vec![] }, |tree, _| Tree { children: vec![tree] });
    assert_eq!(
        shown(of::<Tree>(), &archive(&tree(1))).as_deref(),
        Ok(r#"{"children":[{"children":[]}]}"#)
    );
    assert_eq!(shown(of::<Tree>(), &archive(&tree(50))), Err(JsonError::TooDeep));
    // A list whose one item is the list itself.
    assert_eq!(shown(of::<Tree>(), &[0, 0, 0, 0, 1, 0, 0, 0]), Err(JsonError::TooDeep));

    #[derive(Archive, Value)]
    struct Units(#[allow(dead_code)] Vec<()>);
    let endless = shown(of::<Units>(), &[0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff]);
    assert_eq!(endless, Err(JsonError::TooLarge { bytes_max: 10_000 }));
    assert_eq!(shown(of::<Units>(), &[0; 7]), Err(JsonError::OutOfBounds));
}

#[test]
fn a_false_description_is_refused() {
    let text = str::from_utf8(of::<Tree>().text()).expect("text");
    let parse = |text: &str| Description::parse(LayoutId::of_text(text.as_bytes()), text.as_bytes()).map(drop);
    assert_eq!(parse(text), Ok(()));
    for (sound, false_part) in [(r#""root":0"#, r#""root":2"#), ("Tree", r"\u001b[2J"), (":4,", ":3,")] {
        let result = parse(&text.replace(sound, false_part));
        assert!(matches!(result, Err(DescriptionError::Invalid { .. })), "{false_part}");
    }
    assert!(matches!(
        parse(&"[".repeat(100_000)),
        Err(DescriptionError::Malformed { .. })
    ));
    assert!(matches!(
        parse(&" ".repeat(1 << 20)),
        Err(DescriptionError::TooLarge { .. })
    ));
    let other = Description::parse(*of::<Id>().id(), text.as_bytes());
    assert!(matches!(other, Err(DescriptionError::OtherId { .. })));
}
