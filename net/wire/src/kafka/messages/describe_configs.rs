// @generated
//! DescribeConfigs, versions 1–4. Made from `net/wire/generator/messages.txt`.

use bytestring::ByteString;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer, absent},
};

impl ApiRequest for DescribeConfigsRequest {
    const KEY: Api = Api::DescribeConfigs;
    type Response = DescribeConfigsResponse;
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeConfigsRequest {
    pub resources: Vec<DescribeConfigsResource>,
    pub include_synonyms: bool,
    /// From version 3.
    pub include_documentation: bool,
}

impl Wire for DescribeConfigsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            resources: r.read()?,
            include_synonyms: r.read()?,
            include_documentation: if version >= 3 { r.read()? } else { Default::default() },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.resources.write(w)?;
        self.include_synonyms.write(w)?;
        if version >= 3 {
            self.include_documentation.write(w)?;
        } else {
            absent("include_documentation", !self.include_documentation)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeConfigsResource {
    pub resource_type: i8,
    pub resource_name: ByteString,
    pub configuration_keys: Option<Vec<ByteString>>,
}

impl Default for DescribeConfigsResource {
    fn default() -> Self {
        Self {
            resource_type: Default::default(),
            resource_name: Default::default(),
            configuration_keys: Some(Vec::new()),
        }
    }
}

impl Wire for DescribeConfigsResource {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            resource_type: r.read()?,
            resource_name: r.read()?,
            configuration_keys: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.resource_type.write(w)?;
        self.resource_name.write(w)?;
        self.configuration_keys.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct DescribeConfigsResponse {
    pub throttle_time_ms: i32,
    pub results: Vec<DescribeConfigsResult>,
}

impl Wire for DescribeConfigsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            throttle_time_ms: r.read()?,
            results: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.throttle_time_ms.write(w)?;
        self.results.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeConfigsResult {
    pub error_code: i16,
    pub error_message: Option<ByteString>,
    pub resource_type: i8,
    pub resource_name: ByteString,
    pub configs: Vec<DescribeConfigsResourceResult>,
}

impl Default for DescribeConfigsResult {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            error_message: Some(ByteString::new()),
            resource_type: Default::default(),
            resource_name: Default::default(),
            configs: Default::default(),
        }
    }
}

impl Wire for DescribeConfigsResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            error_code: r.read()?,
            error_message: r.read()?,
            resource_type: r.read()?,
            resource_name: r.read()?,
            configs: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.error_code(self.error_code)?;
        self.error_message.write(w)?;
        self.resource_type.write(w)?;
        self.resource_name.write(w)?;
        self.configs.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeConfigsResourceResult {
    pub name: ByteString,
    pub value: Option<ByteString>,
    pub read_only: bool,
    pub config_source: i8,
    pub is_sensitive: bool,
    pub synonyms: Vec<DescribeConfigsSynonym>,
    /// From version 3.
    pub config_type: i8,
    /// From version 3.
    pub documentation: Option<ByteString>,
}

impl Default for DescribeConfigsResourceResult {
    fn default() -> Self {
        Self {
            name: Default::default(),
            value: Some(ByteString::new()),
            read_only: Default::default(),
            config_source: -1,
            is_sensitive: Default::default(),
            synonyms: Default::default(),
            config_type: Default::default(),
            documentation: Some(ByteString::new()),
        }
    }
}

impl Wire for DescribeConfigsResourceResult {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let it = Self {
            name: r.read()?,
            value: r.read()?,
            read_only: r.read()?,
            config_source: r.read()?,
            is_sensitive: r.read()?,
            synonyms: r.read()?,
            config_type: if version >= 3 { r.read()? } else { Default::default() },
            documentation: if version >= 3 {
                r.read()?
            } else {
                Some(ByteString::new())
            },
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        self.name.write(w)?;
        self.value.write(w)?;
        self.read_only.write(w)?;
        self.config_source.write(w)?;
        self.is_sensitive.write(w)?;
        self.synonyms.write(w)?;
        if version >= 3 {
            self.config_type.write(w)?;
        }
        if version >= 3 {
            self.documentation.write(w)?;
        }
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DescribeConfigsSynonym {
    pub name: ByteString,
    pub value: Option<ByteString>,
    pub source: i8,
}

impl Default for DescribeConfigsSynonym {
    fn default() -> Self {
        Self {
            name: Default::default(),
            value: Some(ByteString::new()),
            source: Default::default(),
        }
    }
}

impl Wire for DescribeConfigsSynonym {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            value: r.read()?,
            source: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.value.write(w)?;
        self.source.write(w)?;
        w.tags(&[])
    }
}
