//! The group identity under which offsets are committed.

use bytestring::ByteString;

/// The generation of a consumer that is not a member.
pub(super) const NO_GENERATION: i32 = -1;

/// A consumer's place in its group. The coordinator refuses commits that state an outdated one.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct GroupMetadata {
    /// The group.
    pub group_id: ByteString,
    /// The generation or member epoch; −1 for a consumer that assigns its partitions itself.
    pub generation: i32,
    /// The member's id; empty for a consumer that assigns its partitions itself.
    pub member_id: ByteString,
    /// The id of a static member.
    pub instance_id: Option<ByteString>,
}

impl GroupMetadata {
    /// The given member of a group.
    pub fn new(
        group_id: impl Into<ByteString>,
        generation: i32,
        member_id: impl Into<ByteString>,
        instance_id: Option<ByteString>,
    ) -> Self {
        Self {
            group_id: group_id.into(),
            generation,
            member_id: member_id.into(),
            instance_id,
        }
    }
}
