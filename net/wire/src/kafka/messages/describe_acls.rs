// @generated
//! DescribeAcls, versions 1–3. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for DescribeAclsRequest {
    const KEY: Api = Api::DescribeAcls;
    type Response = DescribeAclsResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeAclsRequest {
    pub resource_type_filter: i8,
    pub resource_name_filter: Option<ByteString>,
    pub pattern_type_filter: i8,
    pub principal_filter: Option<ByteString>,
    pub host_filter: Option<ByteString>,
    pub operation: i8,
    pub permission_type: i8,
}

impl Default for DescribeAclsRequest {
    fn default() -> Self {
        Self {
            resource_type_filter: Default::default(),
            resource_name_filter: Some(ByteString::new()),
            pattern_type_filter: 3,
            principal_filter: Some(ByteString::new()),
            host_filter: Some(ByteString::new()),
            operation: Default::default(),
            permission_type: Default::default(),
        }
    }
}

impl Wire for DescribeAclsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            resource_type_filter: r.read()?,
            resource_name_filter: r.read()?,
            pattern_type_filter: r.read()?,
            principal_filter: r.read()?,
            host_filter: r.read()?,
            operation: r.read()?,
            permission_type: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.resource_type_filter.write(w)?;
        self.resource_name_filter.write(w)?;
        self.pattern_type_filter.write(w)?;
        self.principal_filter.write(w)?;
        self.host_filter.write(w)?;
        self.operation.write(w)?;
        self.permission_type.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeAclsResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    pub resources: Vec<DescribeAclsResource>,
}

impl Default for DescribeAclsResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: Default::default(),
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
            resources: Default::default(),
        }
    }
}

impl Wire for DescribeAclsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            error_code: r.read()?,
            error_message: r.read()?,
            resources: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        self.resources.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeAclsResource {
    pub resource_type: i8,
    pub resource_name: ByteString,
    pub pattern_type: i8,
    pub acls: Vec<AclDescription>,
}

impl Default for DescribeAclsResource {
    fn default() -> Self {
        Self {
            resource_type: Default::default(),
            resource_name: Default::default(),
            pattern_type: 3,
            acls: Default::default(),
        }
    }
}

impl Wire for DescribeAclsResource {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            resource_type: r.read()?,
            resource_name: r.read()?,
            pattern_type: r.read()?,
            acls: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.resource_type.write(w)?;
        self.resource_name.write(w)?;
        self.pattern_type.write(w)?;
        self.acls.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct AclDescription {
    pub principal: ByteString,
    pub host: ByteString,
    pub operation: i8,
    pub permission_type: i8,
}

impl Wire for AclDescription {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            principal: r.read()?,
            host: r.read()?,
            operation: r.read()?,
            permission_type: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.principal.write(w)?;
        self.host.write(w)?;
        self.operation.write(w)?;
        self.permission_type.write(w)?;
        w.tags(&[])
    }
}
