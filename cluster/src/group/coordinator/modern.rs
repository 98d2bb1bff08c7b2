//! The coordinator's part of consumer and share groups: heartbeats, jobs, loading, and changes of a
//! group's type.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use uuid::Uuid;

use super::{
    super::{
        classic::{Group, GroupState, group_bytes},
        error::GroupError,
        modern::{
            Assigned, ChangeContext, ClassicGroup, Effects, Environment, GroupType, Heartbeat, HeartbeatError,
            HeartbeatResult, Job, MayDescribe, MemoryNeed, ModernGroup, Resolved, ShareChange, ShareWork,
            records::GroupRecord,
        },
        records,
        settings::GroupSettings,
    },
    Coordinator, GroupMemory, Output, Purpose, ReplyId,
};
use crate::metadata::Image;

/// A coordinator's state for its consumer and share groups.
#[derive(Default)]
pub(super) struct Modern {
    pub(super) environment: Environment,
    /// Number of groups created, which is the incarnation of the latest. Loaded groups have
    /// incarnation 0.
    pub(super) created: u64,
    /// Each group has at most one assignment here, and eight jobs for patterns.
    jobs: VecDeque<Job>,
    /// Share groups whose calls may be due. Their work begins only when the driver asks for it.
    share_work: BTreeSet<String>,
    /// While loading: groups whose last record has not come yet.
    partial: BTreeMap<String, ModernGroup>,
}

impl Modern {
    pub(super) fn sibling(&self) -> Self {
        Self {
            environment: self.environment.clone(),
            ..Self::default()
        }
    }

    pub(super) fn drop_partial(&mut self) {
        self.partial.clear();
    }
}

impl Coordinator {
    /// Sets the latest metadata; the first call comes before [`loaded`](Self::loaded). Each group
    /// follows its topics at its next heartbeat.
    pub fn set_image(&mut self, image: &Image) {
        self.modern.environment.set_image(image);
    }

    /// Gives consumer and share groups their settings, before [`loaded`](Self::loaded). Later their
    /// heartbeats bring them.
    pub fn configure(&mut self, settings_of: impl Fn(&str) -> Arc<GroupSettings>) {
        for group in self.groups.values_mut() {
            if let Some(modern) = &mut group.modern {
                modern.set_settings(&settings_of(&group.id));
            }
        }
    }

    /// Whether a member of the group has this pattern, which is therefore valid.
    #[must_use]
    pub fn has_pattern(&self, group: &str, text: &str) -> bool {
        self.modern(group).is_some_and(|modern| modern.has_pattern(text))
    }

    /// Responds to a heartbeat that needs no record: it causes no [`Output`], and makes no deadline
    /// earlier. After `None`, pass the heartbeat to [`member_heartbeat`](Self::member_heartbeat).
    pub fn quick_heartbeat(&mut self, heartbeat: &Heartbeat, now: i64) -> Option<HeartbeatResult> {
        if let Err(error) = heartbeat.check() {
            return Some(Err(error));
        }
        let modern = self.groups.get_mut(&heartbeat.group)?.modern.as_mut();
        let modern = modern.filter(|modern| modern.group_type() == heartbeat.group_type())?;
        modern.quick_heartbeat(&self.modern.environment, heartbeat, now).map(Ok)
    }

    /// Handles a heartbeat of a consumer or share group, within the share of memory of `user`.
    /// [`Output::Heartbeat`] has the response.
    pub fn member_heartbeat(
        &mut self,
        user: &Arc<str>,
        may_describe: &MayDescribe,
        reply: ReplyId,
        heartbeat: &Heartbeat,
        now: i64,
    ) {
        let id = &heartbeat.group;
        let mut response = heartbeat.check().and_then(|()| {
            self.accounts.set_user(id, user);
            self.route_heartbeat(may_describe, heartbeat, now)
        });
        if response.is_ok() && self.is_unwritten(id) {
            response = Err(GroupError::Loading.into());
        }
        if heartbeat.member_epoch < 0 {
            self.downgrade_if_due(id, now);
        }
        // If no group was made, this removes its account again.
        self.count(id);
        self.outputs.push_back(Output::Heartbeat(id.clone(), reply, response));
    }

    fn route_heartbeat(&mut self, may_describe: &MayDescribe, heartbeat: &Heartbeat, now: i64) -> HeartbeatResult {
        let (id, wanted, joins) = (&heartbeat.group, heartbeat.group_type(), heartbeat.member_epoch == 0);
        let act = |modern: &mut ModernGroup, context: &mut ChangeContext<'_>| {
            modern.heartbeat(context, heartbeat, may_describe)
        };
        let classic = match self.groups.get(id).map(|group| (group, group.group_type())) {
            Some((_, found)) if found == wanted => return self.change(id, now, act).expect("it has that type"),
            Some((group, GroupType::Classic)) if joins && wanted == GroupType::Consumer => Some(group),
            Some((_, GroupType::Streams)) => return Err(GroupError::GroupNotFound.into()),
            Some((_, found)) => return Err(HeartbeatError::OtherType { wanted, found }),
            None if joins => None,
            None => return Err(GroupError::GroupNotFound.into()),
        };
        let mut modern = ModernGroup::new(id, wanted, self.modern.created + 1, now);
        if let Some(classic) = classic {
            let classic = ClassicGroup {
                generation: classic.generation,
                protocol_type: classic.protocol_type.as_deref(),
                protocol: classic.protocol.as_deref(),
                members: &classic.members,
            };
            let image = self.modern.environment.image();
            let upgraded = modern.upgrade(classic, may_describe, &heartbeat.settings, image, now);
            upgraded.map_err(|reason| HeartbeatError::NoUpgrade { reason })?;
        }
        self.create(id, modern, now, act)
    }

    /// Makes a group of a new type, if its first change succeeds. Offsets stay.
    pub(super) fn create<T, E: From<GroupError>>(
        &mut self,
        id: &str,
        mut modern: ModernGroup,
        now: i64,
        act: impl FnOnce(&mut ModernGroup, &mut ChangeContext<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let counted = self.accounts.of_group(id).map_or(0, |memory| memory.members);
        let uncounted = (group_bytes(id) + modern.members_bytes()).saturating_sub(counted);
        // A share group stays after its members, with the list of its topics.
        if modern.group_type() == GroupType::Share && !self.has_room_to(id, MemoryNeed::ShareTopics, uncounted) {
            return Err(GroupError::NoRoomForOffsets.into());
        }
        if !self.has_room_to(id, MemoryNeed::Growth, uncounted) {
            return Err(GroupError::NoRoom.into());
        }
        let (result, effects) = self.run(id, &mut modern, uncounted, now, act);
        let result = result?;
        self.modern.created += 1;
        let classic = self.replace_type(id, modern.group_type().name(), now);
        for member in classic.iter().flat_map(|group| group.members.iter()) {
            self.refuse_waiting(id, member, GroupError::RebalanceInProgress);
        }
        let tombstone = classic.and_then(|group| group.protocol_type.map(|_| (records::group_key(id), None)));
        self.finish_change(id, Box::new(modern), tombstone, effects, now);
        Ok(result)
    }

    /// Replaces a group with an empty one of this protocol type, which takes over the offsets.
    /// Returns the previous group.
    fn replace_type(&mut self, id: &str, protocol_type: &str, now: i64) -> Option<Group> {
        let mut group = Group::new(id.to_owned(), now);
        group.protocol_type = Some(protocol_type.to_owned());
        let mut before = self.groups.remove(id);
        if let Some(before) = &mut before {
            group.offsets = std::mem::take(&mut before.offsets);
            group.pending_offsets = std::mem::take(&mut before.pending_offsets);
        }
        self.groups.insert(id.to_owned(), group);
        before
    }

    pub(super) fn modern(&self, id: &str) -> Option<&ModernGroup> {
        self.groups.get(id)?.any_modern()
    }

    pub(super) fn is_unwritten(&self, id: &str) -> bool {
        self.modern(id).is_some_and(ModernGroup::is_unwritten)
    }

    /// Changes a consumer or share group; `None` if there is none with this id.
    pub(super) fn change<T>(
        &mut self,
        id: &str,
        now: i64,
        act: impl FnOnce(&mut ModernGroup, &mut ChangeContext<'_>) -> T,
    ) -> Option<T> {
        let mut modern = self.groups.get_mut(id)?.modern.take()?;
        let (result, effects) = self.run(id, &mut modern, 0, now, act);
        self.finish_change(id, modern, None, effects, now);
        Some(result)
    }

    /// `uncounted` is the memory that the group's members take beyond their account, bytes.
    fn run<T>(
        &self,
        id: &str,
        modern: &mut ModernGroup,
        uncounted: usize,
        now: i64,
        act: impl FnOnce(&mut ModernGroup, &mut ChangeContext<'_>) -> T,
    ) -> (T, Effects) {
        let left = ModernGroup::BYTES_MAX.saturating_sub(modern.members_bytes());
        let mut context = ChangeContext {
            environment: &self.modern.environment,
            now,
            has_room: &|need, more| {
                more <= left && self.has_room_to(id, need, if more > 0 { more + uncounted } else { 0 })
            },
            effects: Effects::default(),
        };
        (act(modern, &mut context), context.effects)
    }

    fn has_room_to(&self, id: &str, need: MemoryNeed, more: usize) -> bool {
        match need {
            MemoryNeed::NewMember => self.has_room(id, Purpose::New, more),
            MemoryNeed::Growth => self.has_room(id, Purpose::Growth, more),
            MemoryNeed::ShareTopics => {
                let offsets = (|memory: GroupMemory| memory.offsets) as fn(_) -> _;
                self.accounts.has_room(
                    self.accounts.user_of(id),
                    Purpose::New,
                    more,
                    (offsets, self.config.memory_max),
                )
            }
        }
    }

    /// Stores a changed group, and queues its records and jobs. `first` goes before the records.
    fn finish_change(
        &mut self,
        id: &str,
        mut modern: Box<ModernGroup>,
        first: Option<(bytes::Bytes, Option<bytes::Bytes>)>,
        mut effects: Effects,
        now: i64,
    ) {
        modern.assert_consistent();
        let mut records = modern.batch(&mut effects, now);
        records.splice(..0, first);
        if !records.is_empty() {
            self.outputs.push_back(Output::Persist {
                group: id.to_owned(),
                records,
                has_new_static_id: true,
            });
        }
        self.modern.jobs.extend(effects.jobs);
        for event in effects.events {
            let is_alone = modern.members().nth(1).is_none();
            let topics = is_alone.then(|| modern.subscribed_topics()).flatten();
            self.history
                .add(id, event.with_topics(topics.into_iter().flatten()), now);
        }
        if modern.wants_share_work() {
            self.modern.share_work.insert(id.to_owned());
        }
        let group = self.groups.get_mut(id).expect("a change removes no group");
        let state = if modern.is_empty() {
            GroupState::Empty
        } else {
            GroupState::Stable
        };
        if group.state != state {
            (group.state, group.state_since) = (state, now);
        }
        group.modern = Some(modern);
        self.arm(id);
    }

    /// Makes a consumer group classic if only classic members are left. They then rebalance.
    pub(super) fn downgrade_if_due(&mut self, id: &str, now: i64) {
        if self
            .modern(id)
            .is_some_and(|modern| modern.should_downgrade(self.config.max_size))
        {
            self.downgrade(id, now);
        }
    }

    /// Makes a consumer or streams group classic. It has classic members only, or none.
    pub(super) fn downgrade(&mut self, id: &str, now: i64) {
        let before = self.replace_type(id, GroupType::Consumer.name(), now);
        let modern = before.and_then(|group| group.modern).expect("it is a consumer group");
        let group = self.groups.get_mut(id).expect("just replaced");
        group.generation = modern.assignment_epoch();
        for member in modern.classic_members(self.modern.environment.image()) {
            if let Some(instance) = &member.instance_id {
                group.instances.insert(instance.clone(), member.id.clone());
            }
            group.members.insert(member);
        }
        group.protocol = group.members.vote();
        group.leader = modern.members().next().map(|member| member.id.clone());
        if !group.members.is_empty() {
            group.rebalance_deadline = now + group.rebalance_timeout_ms();
            group.enter(GroupState::PreparingRebalance, now);
        }
        self.outputs.push_back(Output::Persist {
            group: id.to_owned(),
            records: vec![
                modern.tombstone(),
                (records::group_key(id), Some(records::group_value(group))),
            ],
            has_new_static_id: true,
        });
        self.arm(id);
    }

    /// The next job. Jobs are created by [`member_heartbeat`](Self::member_heartbeat),
    /// [`join`](Self::join), [`loaded`](Self::loaded) and the results of jobs. After
    /// [`tick`](Self::tick), calls that have failed may be due again. The calls of a [`ShareWork`]
    /// wait until the outputs before it are carried out.
    pub fn poll_job(&mut self) -> Option<Job> {
        while let Some(id) = self.modern.share_work.pop_first() {
            let modern = self.groups.get_mut(&id).and_then(|group| group.modern.as_mut());
            if let Some(work) = modern.and_then(|modern| modern.begin_share_work(self.modern.environment.image())) {
                return Some(Job::ShareState(work));
            }
        }
        self.modern.jobs.pop_front()
    }

    /// Applies the result of a [`Job::Assign`].
    pub fn assigned(&mut self, result: Assigned, now: i64) {
        self.change(&result.group.clone(), now, |modern, context| {
            modern.assigned(context, result)
        });
    }

    /// Applies the result of a [`Job::Resolve`].
    pub fn resolved(&mut self, result: Resolved, now: i64) {
        self.change(&result.group.clone(), now, |modern, context| {
            modern.resolved(context, result)
        });
    }

    /// Notes that the calls of a [`ShareWork`] are over. Those for the `failed` topics are made
    /// again later.
    pub fn share_work_done(&mut self, work: &ShareWork, failed: &[Uuid], now: i64) {
        self.change(&work.group, now, |modern, context| {
            modern.share_work_done(context, work, failed)
        });
    }

    /// Begins an operator's change of a share group's state. No member joins until
    /// [`share_work_done`](Self::share_work_done). [`ShareChange::Alter`] creates the group if need
    /// be.
    ///
    /// # Errors
    /// [`GroupError::NonEmptyGroup`]; [`GroupError::GroupNotFound`], also for a group of another
    /// type; [`GroupError::Loading`] while other calls are under way;
    /// [`GroupError::NoRoomForOffsets`].
    pub fn begin_share_change(
        &mut self,
        user: &Arc<str>,
        group: &str,
        change: &ShareChange,
        now: i64,
    ) -> Result<ShareWork, GroupError> {
        let act =
            |modern: &mut ModernGroup, context: &mut ChangeContext<'_>| modern.begin_share_change(context, change);
        match (self.groups.get(group).map(Group::group_type), change) {
            _ if group.is_empty() || i16::try_from(group.len()).is_err() => Err(GroupError::InvalidGroupId),
            (Some(GroupType::Share), _) => self.change(group, now, act).expect("it has that type"),
            (None, ShareChange::Alter(_)) => {
                self.accounts.set_user(group, user);
                let modern = ModernGroup::new(group, GroupType::Share, self.modern.created + 1, now);
                self.create(group, modern, now, act).inspect_err(|_| self.count(group))
            }
            _ => Err(GroupError::GroupNotFound),
        }
    }

    /// Loads a record of a consumer or share group. If no group of that type exists or is being
    /// loaded whole, the record is ignored: a snapshot has replaced it, or the log refused the
    /// group's creation.
    pub(super) fn load_modern(&mut self, id: String, kind: GroupType, entry: GroupRecord, now: i64) {
        let has_type = |modern: &ModernGroup| modern.group_type() == kind;
        let group = self.groups.get_mut(&id);
        if let Some(modern) = group
            .and_then(|group| group.modern.as_deref_mut())
            .filter(|m| has_type(m))
        {
            match entry {
                GroupRecord::Group(None) => {
                    self.groups.entry(id.clone()).and_modify(|group| group.modern = None);
                    self.load(records::GroupRecord::Group { group: id, state: None }, now);
                }
                entry => modern.load(entry),
            }
            return;
        }
        if matches!(entry, GroupRecord::TargetEpoch(None)) {
            self.modern
                .partial
                .insert(id.clone(), ModernGroup::new(&id, kind, 0, now));
        }
        let Some(partial) = self.modern.partial.get_mut(&id).filter(|m| has_type(m)) else {
            return;
        };
        let is_last = matches!(entry, GroupRecord::Group(Some(_)));
        partial.load(entry);
        if is_last {
            self.replace_type(&id, kind.name(), now);
            let group = self.groups.get_mut(&id).expect("just replaced");
            group.modern = self.modern.partial.remove(&id).map(Box::new);
        }
    }

    /// Ends the loading of a group, if it is a consumer or share group.
    pub(super) fn modern_loaded(&mut self, id: &str, now: i64) {
        let since = self.change(id, now, |modern, context| {
            modern.loaded(context);
            modern.assigned_ms()
        });
        if let (Some(since), Some(group)) = (since, self.groups.get_mut(id)) {
            group.state_since = since;
        }
    }
}
