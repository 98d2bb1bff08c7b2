// @generated
//! DescribeCluster, versions 0–2. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for DescribeClusterRequest {
    const KEY: Api = Api::DescribeCluster;
    type Response = DescribeClusterResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeClusterRequest {
    pub include_cluster_authorized_operations: bool,
    /// From version 1.
    pub endpoint_type: i8,
    /// From version 2.
    pub include_fenced_brokers: bool,
}

impl Default for DescribeClusterRequest {
    fn default() -> Self {
        Self {
            include_cluster_authorized_operations: Default::default(),
            endpoint_type: 1,
            include_fenced_brokers: Default::default(),
        }
    }
}

impl Wire for DescribeClusterRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            include_cluster_authorized_operations: r.read()?,
            endpoint_type: if version >= 1 { r.read()? } else { 1 },
            include_fenced_brokers: if version >= 2 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.include_cluster_authorized_operations.write(w)?;
        if version >= 1 {
            self.endpoint_type.write(w)?;
        } else {
            absent("endpoint_type", self.endpoint_type == 1)?;
        }
        if version >= 2 {
            self.include_fenced_brokers.write(w)?;
        } else {
            absent("include_fenced_brokers", !self.include_fenced_brokers)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeClusterResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    /// From version 1.
    pub endpoint_type: i8,
    pub cluster_id: ByteString,
    pub controller_id: i32,
    pub brokers: Vec<DescribeClusterBroker>,
    pub cluster_authorized_operations: i32,
}

impl Default for DescribeClusterResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            error_message: Default::default(),
            endpoint_type: 1,
            cluster_id: Default::default(),
            controller_id: -1,
            brokers: Default::default(),
            cluster_authorized_operations: i32::MIN,
        }
    }
}

impl Wire for DescribeClusterResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
            endpoint_type: if version >= 1 { r.read()? } else { 1 },
            cluster_id: r.read()?,
            controller_id: r.read()?,
            brokers: r.read()?,
            cluster_authorized_operations: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        if version >= 1 {
            self.endpoint_type.write(w)?;
        } else {
            absent("endpoint_type", self.endpoint_type == 1)?;
        }
        self.cluster_id.write(w)?;
        self.controller_id.write(w)?;
        self.brokers.write(w)?;
        self.cluster_authorized_operations.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeClusterBroker {
    pub broker_id: i32,
    pub host: ByteString,
    pub port: i32,
    pub rack: Option<ByteString>,
    /// From version 2.
    pub is_fenced: bool,
}

impl Wire for DescribeClusterBroker {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            broker_id: r.read()?,
            host: r.read()?,
            port: r.read()?,
            rack: r.read()?,
            is_fenced: if version >= 2 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.broker_id.write(w)?;
        self.host.write(w)?;
        self.port.write(w)?;
        self.rack.write(w)?;
        if version >= 2 {
            self.is_fenced.write(w)?;
        } else {
            absent("is_fenced", !self.is_fenced)?;
        }
        w.tags(&[])
    }
}
