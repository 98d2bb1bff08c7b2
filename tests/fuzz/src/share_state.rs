//! Records of `__share_group_state`, and the payloads of the calls of share groups, each against a
//! coordinator with one state. The first byte of a record's input is the length of the key.

use millrace_cluster::{
    metadata::record::{decode, encode},
    share::{
        dead_letters::Appended,
        state::{
            Coordinator, DeliveryState, OperationStep, ShareKey, StateBatch, Update,
            calls::{LeaderRequest, LeaderResponse, Operation, Response, StateRequest},
            records::{self, Fields, StateChange},
        },
    },
};
use millrace_engine::Offset;

const GROUP: &str = "workers";

fn fields(first_offset: i64) -> Fields {
    let batch = |first_offset: i64, state| StateBatch {
        first_offset,
        last_offset: first_offset + 4,
        state,
        delivery_count: 2,
    };
    Fields {
        state_epoch: 3,
        leader_epoch: 1,
        start_offset: Some(10),
        delivery_complete_count: 5,
        batches: vec![
            batch(first_offset, DeliveryState::Available),
            batch(first_offset + 7, DeliveryState::Acknowledged),
        ],
    }
}

fn snapshot() -> StateChange {
    StateChange::Snapshot {
        fields: fields(10),
        created_ms: 5,
        written_ms: 6,
    }
}

/// Every change must be a record that reads back, and must leave a state whose snapshot does.
fn apply(state: &mut Coordinator, key: &ShareKey, change: StateChange) {
    state.apply(key, change.clone());
    for change in [Some(change), state.snapshot(key, 0)].into_iter().flatten() {
        let (bytes, value) = records::encode(key, &change);
        assert_eq!(records::decode(&bytes, value.as_deref()), Some((key.clone(), change)));
    }
}

pub(crate) fn run(data: &[u8]) {
    let mut state = Coordinator::new(1 << 20);
    state.apply(&ShareKey::new(GROUP, super::KEY), snapshot());
    if let Some((len, rest)) = data.split_first()
        && let Some((key, value)) = rest.split_at_checked(usize::from(*len))
    {
        for (key, change) in [Some(value), None]
            .into_iter()
            .filter_map(|value| records::decode(key, value))
        {
            apply(&mut state, &key, change);
        }
    }
    if let Ok(StateRequest { group, operations }) = decode(data) {
        for (key, operation) in operations {
            let key = ShareKey::new(&group, key.into());
            if let Ok(OperationStep::Write(change)) = state.decide(&key, &operation, Offset(9), 0) {
                apply(&mut state, &key, change);
            }
        }
    }
    let _ = str::from_utf8(data).map(str::parse::<ShareKey>);
    let _ = decode::<Response>(data);
    let _ = decode::<LeaderRequest>(data);
    let _ = decode::<LeaderResponse>(data);
    let _ = decode::<Appended>(data);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let key = ShareKey::new(GROUP, super::KEY);
    let record = |change| {
        let (key, value) = records::encode(&key, &change);
        [&[key.len() as u8][..], &key, &value.unwrap_or_default()].concat()
    };
    let write = Operation::Write(Update {
        state_epoch: 3,
        leader_epoch: 1,
        start_offset: 11,
        batches: fields(13).batches,
    });
    let operations = [
        Operation::Read { leader_epoch: 1 },
        write,
        Operation::Delete { state_epoch: Some(3) },
    ];
    let request = StateRequest {
        group: GROUP.into(),
        operations: operations.map(|operation| (super::KEY.into(), operation)).into(),
    };
    vec![
        record(snapshot()),
        record(StateChange::Update(fields(13))),
        encode(&request),
        key.to_string().into(),
    ]
}
