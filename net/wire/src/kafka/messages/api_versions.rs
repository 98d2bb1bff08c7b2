// @generated
//! ApiVersions, versions 0–5. Made from `net/wire/generator/messages.txt`.

use bytes::Bytes;
use bytestring::ByteString;
use uuid::Uuid;

use super::ApiRequest;
use crate::kafka::{
    apis::Api,
    wire::{ReadError, Reader, Wire, WriteError, Writer},
};

impl ApiRequest for ApiVersionsRequest {
    const KEY: Api = Api::ApiVersions;
    type Response = ApiVersionsResponse;
}

#[derive(Clone, Debug, PartialEq)]
pub struct ApiVersionsRequest {
    /// From version 3.
    pub client_software_name: ByteString,
    /// From version 3.
    pub client_software_version: ByteString,
    /// From version 5.
    pub cluster_id: Option<ByteString>,
    /// From version 5.
    pub node_id: i32,
    /// From version 3.
    pub wants_extensions: bool,
    /// From version 3.
    pub local_boot_id: Uuid,
}

impl Default for ApiVersionsRequest {
    fn default() -> Self {
        Self {
            client_software_name: Default::default(),
            client_software_version: Default::default(),
            cluster_id: Default::default(),
            node_id: -1,
            wants_extensions: Default::default(),
            local_boot_id: Default::default(),
        }
    }
}

impl Wire for ApiVersionsRequest {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            client_software_name: if version >= 3 { r.read()? } else { Default::default() },
            client_software_version: if version >= 3 { r.read()? } else { Default::default() },
            cluster_id: if version >= 5 { r.read()? } else { Default::default() },
            node_id: if version >= 5 { r.read()? } else { -1 },
            wants_extensions: Default::default(),
            local_boot_id: Default::default(),
        };
        r.tags(|r, tag| {
            match tag {
                10000 if version >= 3 => it.wants_extensions = r.read()?,
                10100 if version >= 3 => it.local_boot_id = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        if version >= 3 {
            self.client_software_name.write(w)?;
        }
        if version >= 3 {
            self.client_software_version.write(w)?;
        }
        if version >= 5 {
            self.cluster_id.write(w)?;
        }
        if version >= 5 {
            self.node_id.write(w)?;
        }
        w.tags(&[
            (10000, version >= 3 && self.wants_extensions, &self.wants_extensions),
            (10100, version >= 3 && !self.local_boot_id.is_nil(), &self.local_boot_id),
        ])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ApiVersionsResponse {
    pub error_code: i16,
    pub api_keys: Vec<ApiVersion>,
    /// From version 1.
    pub throttle_time_ms: i32,
    /// From version 3.
    pub supported_features: Vec<SupportedFeatureKey>,
    /// From version 3.
    pub finalized_features_epoch: i64,
    /// From version 3.
    pub finalized_features: Vec<FinalizedFeatureKey>,
    /// From version 3.
    pub zk_migration_ready: bool,
    /// From version 3.
    pub extension_apis: Vec<ApiVersion>,
    /// From version 3.
    pub local_sockets: Vec<ByteString>,
    /// From version 3.
    pub local_ticket: Bytes,
    /// From version 3.
    pub local_proof: Bytes,
}

impl Default for ApiVersionsResponse {
    fn default() -> Self {
        Self {
            error_code: Default::default(),
            api_keys: Default::default(),
            throttle_time_ms: Default::default(),
            supported_features: Default::default(),
            finalized_features_epoch: -1,
            finalized_features: Default::default(),
            zk_migration_ready: Default::default(),
            extension_apis: Default::default(),
            local_sockets: Default::default(),
            local_ticket: Default::default(),
            local_proof: Default::default(),
        }
    }
}

impl Wire for ApiVersionsResponse {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let version = r.version();
        let mut it = Self {
            error_code: r.read()?,
            api_keys: r.read()?,
            throttle_time_ms: if version >= 1 { r.read()? } else { Default::default() },
            supported_features: Default::default(),
            finalized_features_epoch: -1,
            finalized_features: Default::default(),
            zk_migration_ready: Default::default(),
            extension_apis: Default::default(),
            local_sockets: Default::default(),
            local_ticket: Default::default(),
            local_proof: Default::default(),
        };
        r.tags(|r, tag| {
            match tag {
                0 if version >= 3 => it.supported_features = r.read()?,
                1 if version >= 3 => it.finalized_features_epoch = r.read()?,
                2 if version >= 3 => it.finalized_features = r.read()?,
                3 if version >= 3 => it.zk_migration_ready = r.read()?,
                10000 if version >= 3 => it.extension_apis = r.read()?,
                10100 if version >= 3 => it.local_sockets = r.read()?,
                10101 if version >= 3 => it.local_ticket = r.read()?,
                10102 if version >= 3 => it.local_proof = r.read()?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        let version = w.version();
        w.error_code(self.error_code)?;
        self.api_keys.write(w)?;
        if version >= 1 {
            self.throttle_time_ms.write(w)?;
        }
        w.tags(&[
            (
                0,
                version >= 3 && !self.supported_features.is_empty(),
                &self.supported_features,
            ),
            (
                1,
                version >= 3 && self.finalized_features_epoch != -1,
                &self.finalized_features_epoch,
            ),
            (
                2,
                version >= 3 && !self.finalized_features.is_empty(),
                &self.finalized_features,
            ),
            (3, version >= 3 && self.zk_migration_ready, &self.zk_migration_ready),
            (
                10000,
                version >= 3 && !self.extension_apis.is_empty(),
                &self.extension_apis,
            ),
            (
                10100,
                version >= 3 && !self.local_sockets.is_empty(),
                &self.local_sockets,
            ),
            (10101, version >= 3 && !self.local_ticket.is_empty(), &self.local_ticket),
            (10102, version >= 3 && !self.local_proof.is_empty(), &self.local_proof),
        ])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct ApiVersion {
    pub api_key: i16,
    pub min_version: i16,
    pub max_version: i16,
}

impl Wire for ApiVersion {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            api_key: r.read()?,
            min_version: r.read()?,
            max_version: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.api_key.write(w)?;
        self.min_version.write(w)?;
        self.max_version.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct SupportedFeatureKey {
    pub name: ByteString,
    pub min_version: i16,
    pub max_version: i16,
}

impl Wire for SupportedFeatureKey {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            min_version: r.read()?,
            max_version: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.min_version.write(w)?;
        self.max_version.write(w)?;
        w.tags(&[])
    }
}

#[derive(Clone, Debug, PartialEq, Default)]
pub struct FinalizedFeatureKey {
    pub name: ByteString,
    pub max_version_level: i16,
    pub min_version_level: i16,
}

impl Wire for FinalizedFeatureKey {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        let it = Self {
            name: r.read()?,
            max_version_level: r.read()?,
            min_version_level: r.read()?,
        };
        r.skip_tags()?;
        Ok(it)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        self.name.write(w)?;
        self.max_version_level.write(w)?;
        self.min_version_level.write(w)?;
        w.tags(&[])
    }
}
