//! Stores what a switch means for ACLs: the rights that are [`Moving`], and the ACLs that a reversed mirror adopts.

use std::collections::BTreeSet;

use millrace_cluster::{
    access::acl::Acl,
    metadata::rows::{self, Codec, True},
};

use crate::{
    mirror::{
        client::source::Source,
        metadata::{acls, groups, moved_rights::Moving, steward},
        model::{
            api::Bundle,
            error::MirrorError,
            selection::Selection,
            stages::Readers,
            stored::{Copied, Link, Part, Spec},
        },
        shared::state::Mirrors,
    },
    node::services::NodePlatform,
};

/// Stores the rights that move with copies, before those become writable. Returns the topics, and with an authorizer
/// their groups. A failover has no `source`.
pub(super) async fn settle<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: Option<&Source>,
    part: Part<'_>,
) -> Result<Bundle, MirrorError> {
    let copies = Copied::of_part(&mirrors.context.view().image, name, part);
    let mut moving = Moving {
        topics: copies.iter().map(|copy| copy.name().to_owned()).collect(),
        readers: Readers::new(),
        other_groups: BTreeSet::new(),
    };
    if let Some(source) = source.filter(|_| mirrors.access.is_on) {
        let (cluster_id, selection) = (&*link.cluster_id, Selection::of(&link.spec)?);
        let (readers, errors) = groups::readers(source, (cluster_id, &selection), &moving.topics).await?;
        MirrorError::all(&errors)?;
        moving.other_groups = steward::group_names(source, cluster_id, &Spec::default()).await?;
        moving.other_groups.retain(|group| !readers.contains_key(group));
        moving.readers = readers;
    }
    let view = mirrors.context.view();
    if mirrors.access.is_on {
        let changes = moving.rows(&view.image, mirrors.access.allows_without_acl);
        let stored = mirrors.change_each(name, link, changes, |_, image, (id, right, is_held)| {
            let row = (rows::MOVED_RIGHT.of(*id).at(right.clone())).set_or_remove(is_held.then_some(True));
            Ok(Vec::from_iter(image.topic_by_id(id).map(|_| row)))
        });
        MirrorError::all(&stored.await)?;
    }
    Ok(Bundle {
        topics: moving.topics,
        groups: moving.readers.into_keys().collect(),
    })
}

/// The ACLs that a mirror has copied, for [`adopt`] in its source. Those that were deleted since are among them.
pub(super) fn copied<P: NodePlatform>(mirrors: &Mirrors<P>, name: &str) -> Vec<String> {
    let owned = acls::owned(&mirrors.context.view().image, name);
    owned.iter().map(Codec::write).collect()
}

/// Lets a mirror that is being reversed revoke the ACLs that the other cluster has [`copied`] from this one.
pub(super) async fn adopt<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    copied: &[String],
) -> Result<(), MirrorError> {
    let view = mirrors.context.view();
    let copied = copied.iter().filter_map(|text| <Acl as Codec>::read(text)).collect();
    let changes = steward::site(mirrors, &view.image, name).adoptions(&copied);
    MirrorError::all(&steward::change_acls(mirrors, (name, link), &view.image, changes).await)
}
