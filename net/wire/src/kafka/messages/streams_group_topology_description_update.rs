// @generated
//! StreamsGroupTopologyDescriptionUpdate, versions 0. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for StreamsGroupTopologyDescriptionUpdateRequest {
    const KEY: Api = Api::StreamsGroupTopologyDescriptionUpdate;
    type Response = StreamsGroupTopologyDescriptionUpdateResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct StreamsGroupTopologyDescriptionUpdateRequest {
    pub group_id: ByteString,
    pub member_id: ByteString,
    pub topology_epoch: i32,
    pub topology_description: TopologyDescription,
}

impl Wire for StreamsGroupTopologyDescriptionUpdateRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            group_id: r.read()?,
            member_id: r.read()?,
            topology_epoch: r.read()?,
            topology_description: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.group_id.write(w)?;
        self.member_id.write(w)?;
        self.topology_epoch.write(w)?;
        self.topology_description.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescription {
    pub subtopologies: Vec<TopologyDescriptionSubtopology>,
    pub global_stores: Vec<TopologyDescriptionGlobalStore>,
}

impl Wire for TopologyDescription {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopologies: r.read()?,
            global_stores: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopologies.write(w)?;
        self.global_stores.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescriptionSubtopology {
    pub subtopology_id: ByteString,
    pub nodes: Vec<TopologyDescriptionNode>,
}

impl Wire for TopologyDescriptionSubtopology {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            subtopology_id: r.read()?,
            nodes: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.subtopology_id.write(w)?;
        self.nodes.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescriptionNode {
    pub name: ByteString,
    pub node_type: i8,
    pub source_topics: Vec<ByteString>,
    pub sink_topic: Option<ByteString>,
    pub stores: Vec<ByteString>,
    pub successors: Vec<ByteString>,
}

impl Wire for TopologyDescriptionNode {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            node_type: r.read()?,
            source_topics: r.read()?,
            sink_topic: r.read()?,
            stores: r.read()?,
            successors: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.node_type.write(w)?;
        self.source_topics.write(w)?;
        self.sink_topic.write(w)?;
        self.stores.write(w)?;
        self.successors.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopologyDescriptionGlobalStore {
    pub source: TopologyDescriptionNode,
    pub processor: TopologyDescriptionNode,
}

impl Wire for TopologyDescriptionGlobalStore {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            source: r.read()?,
            processor: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.source.write(w)?;
        self.processor.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct StreamsGroupTopologyDescriptionUpdateResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
}

impl Wire for StreamsGroupTopologyDescriptionUpdateResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        w.tags(&[])
    }
}
