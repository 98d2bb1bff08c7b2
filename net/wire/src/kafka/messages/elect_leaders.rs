// @generated
//! ElectLeaders, versions 0–2. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for ElectLeadersRequest {
    const KEY: Api = Api::ElectLeaders;
    type Response = ElectLeadersResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct ElectLeadersRequest {
    /// From version 1.
    pub election_type: i8,
    pub topic_partitions: Option<Vec<TopicPartitions>>,
    pub timeout_ms: i32,
}

impl Default for ElectLeadersRequest {
    fn default() -> Self {
        Self {
            election_type: Default::default(),
            topic_partitions: Some(Vec::new()),
            timeout_ms: 60000,
        }
    }
}

impl Wire for ElectLeadersRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            election_type: if version >= 1 { r.read()? } else { Default::default() },
            topic_partitions: r.read()?,
            timeout_ms: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 1 {
            self.election_type.write(w)?;
        } else {
            absent("election_type", self.election_type == 0)?;
        }
        self.topic_partitions.write(w)?;
        self.timeout_ms.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicPartitions {
    pub topic: ByteString,
    pub partitions: Vec<i32>,
}

impl Wire for TopicPartitions {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic: r.read()?,
            partitions: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic.write(w)?;
        self.partitions.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ElectLeadersResponse {
    pub throttle_time_ms: i32,
    /// From version 1.
    pub error_code: i16,
    pub replica_election_results: Vec<ReplicaElectionResult>,
}

impl Wire for ElectLeadersResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: if version >= 1 { r.read()? } else { Default::default() },
            replica_election_results: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.throttle_time_ms.write(w)?;
        if version >= 1 {
            w.error_code(self.error_code)?;
        } else {
            absent("error_code", self.error_code == 0)?;
        }
        self.replica_election_results.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ReplicaElectionResult {
    pub topic: ByteString,
    pub partition_result: Vec<PartitionResult>,
}

impl Wire for ReplicaElectionResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            topic: r.read()?,
            partition_result: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.topic.write(w)?;
        self.partition_result.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionResult {
    pub partition_id: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
}

impl Default for PartitionResult {
    fn default() -> Self {
        Self {
            partition_id: Default::default(),
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
        }
    }
}

impl Wire for PartitionResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            partition_id: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.partition_id.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        w.tags(&[])
    }
}
