//! The copying of ACLs, topics, group offsets and rkyv descriptions.
//!
//! On the quorum's leader the [`steward`] copies [`acls`], [`topics`], the offsets of [`groups`], the
//! [`group_settings`] and the [`descriptions`] of rkyv types, and deletes [`stale_offsets`]. The
//! [`acl_plan`] compares [`acl_patterns`], and changes no [`moved_rights`].

#[cfg(test)]
mod acl_histories;
mod acl_patterns;
pub(super) mod acl_plan;
pub(super) mod acls;
pub(super) mod descriptions;
pub(super) mod group_settings;
pub(super) mod groups;
pub(super) mod moved_rights;
pub(super) mod stale_offsets;
pub(super) mod steward;
pub(super) mod topics;
