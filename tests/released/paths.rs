//! Every public path of the last release can still be imported. `scripts/check-api.sh --freeze` writes this file.

#![allow(unused_imports, deprecated)]

#[rustfmt::skip]
mod paths {
    const _: () = { use millrace::{address, admin, cli, client, command_line, compaction, config, container,
        coordinator, cpus, data_dir, doctor, error, exposure, first_user, hangups, host, identity, kafka, listen,
        log_rate_limiter, logging, monitoring, node, offline, peers, placement, power_loss, random, registrations,
        replication, router, scrubber, server, shard, share, store, tune}; };
    const _: () = { use millrace::address::{AddressError, join, of_brokers, split, split_told}; };
    const _: () = { use millrace::admin::{nodes, replicas, status, upgrade}; };
    const _: () = { use millrace::admin::nodes::{add, drain, remove, replace, undrain}; };
    const _: () = { use millrace::admin::replicas::{ids, reassign, rebalance, set_count}; };
    const _: () = { use millrace::admin::status::{Status}; };
    const _: () = { use millrace::admin::upgrade::{Upgrade}; };
    const _: () = { use millrace::cli::{admin, command_line, exposure, offline, output, store_check, tune}; };
    const _: () = { use millrace::cli::admin::{nodes, replicas, status, upgrade}; };
    const _: () = { use millrace::cli::admin::nodes::{add, drain, remove, replace, undrain}; };
    const _: () = { use millrace::cli::admin::replicas::{ids, reassign, rebalance, set_count}; };
    const _: () = { use millrace::cli::admin::status::{Status}; };
    const _: () = { use millrace::cli::admin::upgrade::{Upgrade}; };
    const _: () = { use millrace::cli::command_line::{At, BOOTSTRAP_VARIABLE, Output, PROFILE_VARIABLE, acl, cert,
        chosen_cluster, cluster, cluster_restore, cluster_wait, config, consume, core, group, mirror, name_and_value,
        output, produce, profile, quota, support_bundle, text, topic, txn, user}; };
    const _: () = { use millrace::cli::command_line::acl::{About, Acl}; };
    const _: () = { use millrace::cli::command_line::cert::{Cert, Issue}; };
    const _: () = { use millrace::cli::command_line::cluster::{Cluster, ClusterError}; };
    const _: () = { use millrace::cli::command_line::cluster_restore::{Restore}; };
    const _: () = { use millrace::cli::command_line::cluster_wait::{Wait}; };
    const _: () = { use millrace::cli::command_line::config::{Config, Kind}; };
    const _: () = { use millrace::cli::command_line::consume::{Consume}; };
    const _: () = { use millrace::cli::command_line::core::{Core}; };
    const _: () = { use millrace::cli::command_line::group::{Group}; };
    const _: () = { use millrace::cli::command_line::mirror::{Mirror}; };
    const _: () = { use millrace::cli::command_line::output::{Output, report, show}; };
    const _: () = { use millrace::cli::command_line::produce::{Produce}; };
    const _: () = { use millrace::cli::command_line::profile::{Contents, Profile}; };
    const _: () = { use millrace::cli::command_line::quota::{Entity, Limits, Quota}; };
    const _: () = { use millrace::cli::command_line::support_bundle::{SupportBundle}; };
    const _: () = { use millrace::cli::command_line::text::{Format, TextError, unescape}; };
    const _: () = { use millrace::cli::command_line::topic::{Topic}; };
    const _: () = { use millrace::cli::command_line::txn::{Txn}; };
    const _: () = { use millrace::cli::command_line::user::{Mechanism, User}; };
    const _: () = { use millrace::cli::exposure::{examine, find_unusable}; };
    const _: () = { use millrace::cli::offline::{Log, OfflineError, Read, Stored}; };
    const _: () = { use millrace::cli::output::{Output, report, show}; };
    const _: () = { use millrace::cli::store_check::{examine}; };
    const _: () = { use millrace::cli::tune::{Tune, TuneError, TuneFailure}; };
    const _: () = { use millrace::client::{ClientError, Cluster, Connection, Security, Target, assignors, attempts,
        cluster, committed, connection, consumer, error, isolation, member, offsets, partitioner, producer, records,
        security, tell, terminal, transactions, wire}; };
    const _: () = { use millrace::client::assignors::{Assignments, Assignor, Partitions, Subscription, encode,
        encode_subscription, read_assignment, read_subscription, subscription}; };
    const _: () = { use millrace::client::attempts::{Attempts, PAUSE}; };
    const _: () = { use millrace::client::cluster::{Cluster, PATIENCE, is_coordinator_elsewhere}; };
    const _: () = { use millrace::client::committed::{code, fetch, request}; };
    const _: () = { use millrace::client::connection::{Connection, Sent}; };
    const _: () = { use millrace::client::consumer::{Consumer}; };
    const _: () = { use millrace::client::error::{ClientError, explain, is_passing}; };
    const _: () = { use millrace::client::isolation::{Aborted, Isolation, IsolationError}; };
    const _: () = { use millrace::client::member::{Member}; };
    const _: () = { use millrace::client::offsets::{EARLIEST, ELECTION, LATEST, Place, PlaceError, list, list_within,
        refuse_time_as_offset, resolve, resolve_isolated}; };
    const _: () = { use millrace::client::partitioner::{Partitioner, murmur2, partition_of}; };
    const _: () = { use millrace::client::producer::{Producer}; };
    const _: () = { use millrace::client::records::{Batch, Fetched, Limits, Record, RecordsError, encode, next_batch,
        next_batch_with_header_counts}; };
    const _: () = { use millrace::client::security::{ScramMechanism, Security, Target, rustls}; };
    const _: () = { use millrace::client::terminal::{escaped, tell, write}; };
    const _: () = { use millrace::client::transactions::{Open, TopicPartition, abort_on_partition, describe, fence,
        hanging, list, open, owners}; };
    const _: () = { use millrace::client::wire::{FETCH, PRODUCE, WireError, answer, call, connect, create_topic,
        delete_topic, fetch, leaders, produce, request, response}; };
    const _: () = { use millrace::command_line::{At, BOOTSTRAP_VARIABLE, Output, PROFILE_VARIABLE, acl, cert,
        chosen_cluster, cluster, cluster_restore, cluster_wait, config, consume, core, group, mirror, name_and_value,
        output, produce, profile, quota, support_bundle, text, topic, txn, user}; };
    const _: () = { use millrace::command_line::acl::{About, Acl}; };
    const _: () = { use millrace::command_line::cert::{Cert, Issue}; };
    const _: () = { use millrace::command_line::cluster::{Cluster, ClusterError}; };
    const _: () = { use millrace::command_line::cluster_restore::{Restore}; };
    const _: () = { use millrace::command_line::cluster_wait::{Wait}; };
    const _: () = { use millrace::command_line::config::{Config, Kind}; };
    const _: () = { use millrace::command_line::consume::{Consume}; };
    const _: () = { use millrace::command_line::core::{Core}; };
    const _: () = { use millrace::command_line::group::{Group}; };
    const _: () = { use millrace::command_line::mirror::{Mirror}; };
    const _: () = { use millrace::command_line::output::{Output, report, show}; };
    const _: () = { use millrace::command_line::produce::{Produce}; };
    const _: () = { use millrace::command_line::profile::{Contents, Profile}; };
    const _: () = { use millrace::command_line::quota::{Entity, Limits, Quota}; };
    const _: () = { use millrace::command_line::support_bundle::{SupportBundle}; };
    const _: () = { use millrace::command_line::text::{Format, TextError, unescape}; };
    const _: () = { use millrace::command_line::topic::{Topic}; };
    const _: () = { use millrace::command_line::txn::{Txn}; };
    const _: () = { use millrace::command_line::user::{Mechanism, User}; };
    const _: () = { use millrace::compaction::{horizon, start}; };
    const _: () = { use millrace::compaction::horizon::{ArchivedHorizon, ArchivedReport, ArchivedStanding, Horizon,
        HorizonResolver, Report, ReportResolver, Standing, StandingResolver}; };
    const _: () = { use millrace::config::{AdminProtocol, Alterable, AuthorizerClass, BrokerSettings, ByteSize,
        CleanupPolicy, CompressionType, ConfigError, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, Decimal, Durability,
        GroupAssignor, GroupMigration, GroupSources, Kind, LocalSocketUsers, LogFormat, MEMORY_MIN, Origin,
        ReplicaSelector, Runtime, SaslMechanism, SecurityProtocol, ShardPlacement, Sources, SslClientAuth,
        StaticSettings, StoreError, TimestampType, TlsVersion, TopicSettings, as_json, as_toml, for_terminal,
        read_properties, registry, units}; };
    const _: () = { use millrace::config::registry::{Entry, Scope, broker_settings, find_broker_setting,
        find_group_setting, find_topic_setting, group_settings, topic_settings}; };
    const _: () = { use millrace::config::units::{UnitError, parse_duration, plain, readable}; };
    const _: () = { use millrace::container::{Limit, MEMORY_MIN, cpu_quota, memory}; };
    const _: () = { use millrace::coordinator::{admission, balance, brokers, controller, core_transfer, groups, join,
        lease, liveness, member, node, producer_ids, quorum, quorum_link, runtime, services, share, suspicion,
        transactions}; };
    const _: () = { use millrace::coordinator::admission::{admit}; };
    const _: () = { use millrace::coordinator::balance::{run}; };
    const _: () = { use millrace::coordinator::brokers::{Cause, RegisterError, alter_isr, give_up, is_spare, lead_anew,
        register, resign, run}; };
    const _: () = { use millrace::coordinator::controller::{CaughtUp, ControllerDriver, DRAINING, create_internal,
        defaults, propose, propose_each}; };
    const _: () = { use millrace::coordinator::core_transfer::{CoreTransfers, check}; };
    const _: () = { use millrace::coordinator::groups::{GroupsDriver, Metadata, RequestedOffset, TransactionalCommit,
        partition_of}; };
    const _: () = { use millrace::coordinator::join::{JoinError, Joining, coordinate, join, register}; };
    const _: () = { use millrace::coordinator::lease::{run}; };
    const _: () = { use millrace::coordinator::liveness::{hold, watch}; };
    const _: () = { use millrace::coordinator::member::{coordinate, start}; };
    const _: () = { use millrace::coordinator::node::{Coordinator, Node}; };
    const _: () = { use millrace::coordinator::producer_ids::{ProducerIds}; };
    const _: () = { use millrace::coordinator::quorum::{QuorumDriver, QuorumLink, begin_log, open_log}; };
    const _: () = { use millrace::coordinator::quorum_link::{QuorumLink}; };
    const _: () = { use millrace::coordinator::runtime::{Instance, Output, Producer, Record, ReplyId, Runtime,
        StateMachine, Unavailable}; };
    const _: () = { use millrace::coordinator::services::{NodePlatform, Surroundings}; };
    const _: () = { use millrace::coordinator::share::{ShareCoordinator}; };
    const _: () = { use millrace::coordinator::suspicion::{suspect, trust}; };
    const _: () = { use millrace::coordinator::transactions::{Admission, FirstShard, Transactions, Writer,
        check_enabled, coordinating}; };
    const _: () = { use millrace::cpus::{allowed, format_list, of_helpers, of_shards, parse_list, shards, usable}; };
    const _: () = { use millrace::data_dir::{identity, power_loss, registrations}; };
    const _: () = { use millrace::data_dir::identity::{Identity, IdentityError, Undo, lock, node_id, open}; };
    const _: () = { use millrace::data_dir::power_loss::{PowerLoss, begin, end}; };
    const _: () = { use millrace::data_dir::registrations::{accepted, begin, last_start}; };
    const _: () = { use millrace::doctor::{Finding, Level, examine, examine_for}; };
    const _: () = { use millrace::error::{BrokerError, MetadataError}; };
    const _: () = { use millrace::exposure::{examine, find_unusable}; };
    const _: () = { use millrace::first_user::{check, from_environment}; };
    const _: () = { use millrace::hangups::{Hangup, Hangups, Watch}; };
    const _: () = { use millrace::host::{container, cpus, doctor, memory, placement}; };
    const _: () = { use millrace::host::container::{Limit, MEMORY_MIN, cpu_quota, memory}; };
    const _: () = { use millrace::host::cpus::{allowed, format_list, of_helpers, of_shards, parse_list, shards, usable};
        };
    const _: () = { use millrace::host::doctor::{Finding, Level, examine, examine_for}; };
    const _: () = { use millrace::host::memory::{give_back_in_background}; };
    const _: () = { use millrace::host::placement::{ShardThreads}; };
    const _: () = { use millrace::identity::{Identity, IdentityError, Undo, lock, node_id, open}; };
    const _: () = { use millrace::kafka::{access, acls, api_stats, audit, auth, browse, check, common, configs,
        connection, connection_counts, core_dirs, create, dispatch, endpoints, errors, features, fetch, handlers, idle,
        limits, listen, login, long_responses, operations, provider_keys, quota_entities, quotas, raft_voters, reads,
        repeats, request_memory, response_memory, security, service, sessions, share, slow_requests, times, token_keys,
        topics, unpacking_memory}; };
    const _: () = { use millrace::kafka::access::{ANONYMOUS, Access, Ask, Authorizer, Correction, Guard, Guarded, Owner,
        cluster, groups, guard, may, share, topics}; };
    const _: () = { use millrace::kafka::access::share::{RefusedTopics, may_read_all}; };
    const _: () = { use millrace::kafka::acls::{Given, check_authorizer, one}; };
    const _: () = { use millrace::kafka::api_stats::{ApiStats, RequestReport}; };
    const _: () = { use millrace::kafka::audit::{Deed, note}; };
    const _: () = { use millrace::kafka::auth::{audit, authorizer, provider_keys, security, token_keys}; };
    const _: () = { use millrace::kafka::auth::audit::{Deed, note}; };
    const _: () = { use millrace::kafka::auth::authorizer::{ANONYMOUS, Access, Authorizer}; };
    const _: () = { use millrace::kafka::auth::provider_keys::{ProviderKeys, tls_config}; };
    const _: () = { use millrace::kafka::auth::security::{Security, SecurityError, authorizer, connections_by_ip}; };
    const _: () = { use millrace::kafka::auth::token_keys::{TokenKeys}; };
    const _: () = { use millrace::kafka::browse::{Decided, Found, Start, batches, cursor, merge, messages, partitions,
        read, read_isolated, record, sinks}; };
    const _: () = { use millrace::kafka::browse::batches::{Batches, DECOMPRESSED_MAX, DECOMPRESSED_USUAL, Item, Sink,
        Stop, Walked}; };
    const _: () = { use millrace::kafka::browse::cursor::{Cursor, InvalidCursor, Progress}; };
    const _: () = { use millrace::kafka::browse::merge::{Direction, Merge, PAGE_BYTES, Rank}; };
    const _: () = { use millrace::kafka::browse::messages::{Answer, Bounds, Entry, PARTITIONS_MAX, Place, Question,
        RECORDS_MAX, Reader, Span, Task, Walk}; };
    const _: () = { use millrace::kafka::browse::partitions::{Led, Outline, batch_at, outlines, read}; };
    const _: () = { use millrace::kafka::browse::record::{Format, Match, Part, Record}; };
    const _: () = { use millrace::kafka::browse::sinks::{Before, Matches, Newest}; };
    const _: () = { use millrace::kafka::check::{Refused, batch}; };
    const _: () = { use millrace::kafka::common::{acls, check, configs, core_dirs, create, dead_letters, features,
        operations, quota_entities, raft_voters, repeats, share_offsets, topics, transactions}; };
    const _: () = { use millrace::kafka::common::acls::{Given, check_authorizer, one}; };
    const _: () = { use millrace::kafka::common::check::{Refused, batch}; };
    const _: () = { use millrace::kafka::common::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, Effective, GROUP,
        Named, SETTINGS_OF_ONE, SOURCE_DEFAULT, SOURCE_DYNAMIC_BROKER, SOURCE_DYNAMIC_DEFAULT, SOURCE_GROUP,
        SOURCE_STATIC, SOURCE_TOPIC, TOPIC, alter, broker_entries, derived_entries, group_entries, resource,
        topic_entries, topic_entries_on}; };
    const _: () = { use millrace::kafka::common::core_dirs::{DAMAGED_DIR_SUFFIX, core_dir, damaged_offsets_dir,
        damaged_offsets_of}; };
    const _: () = { use millrace::kafka::common::create::{Created, automatically, internal_topic, topics}; };
    const _: () = { use millrace::kafka::common::dead_letters::{validate_with}; };
    const _: () = { use millrace::kafka::common::features::{DERIVED, Derived, LEVEL, level_for}; };
    const _: () = { use millrace::kafka::common::operations::{OF_CLUSTERS, OF_GROUPS, OF_TOPICS, told}; };
    const _: () = { use millrace::kafka::common::quota_entities::{CLIENT_ID, IP, USER, parts, read}; };
    const _: () = { use millrace::kafka::common::raft_voters::{record, set}; };
    const _: () = { use millrace::kafka::common::repeats::{Named, Repeats, keep_last, leave_out}; };
    const _: () = { use millrace::kafka::common::share_offsets::{check, learn_level, partition, topic_id}; };
    const _: () = { use millrace::kafka::common::topics::{catch_up, find, view_for}; };
    const _: () = { use millrace::kafka::common::transactions::{added, handle, marked, on_coordinator}; };
    const _: () = { use millrace::kafka::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, Effective, GROUP, Named,
        SETTINGS_OF_ONE, SOURCE_DEFAULT, SOURCE_DYNAMIC_BROKER, SOURCE_DYNAMIC_DEFAULT, SOURCE_GROUP, SOURCE_STATIC,
        SOURCE_TOPIC, TOPIC, alter, broker_entries, derived_entries, group_entries, resource, topic_entries,
        topic_entries_on}; };
    const _: () = { use millrace::kafka::connection::{Entrance, Peer, dispatch, login, serve, slow_requests}; };
    const _: () = { use millrace::kafka::connection::dispatch::{handle, produce, unsupported_api_versions}; };
    const _: () = { use millrace::kafka::connection::login::{Login, Step}; };
    const _: () = { use millrace::kafka::connection::slow_requests::{Stages, watch_pauses}; };
    const _: () = { use millrace::kafka::connection_counts::{Admitted, ConnectionCounts, ConnectionRefused,
        LimitsByAddress, RefusalReason}; };
    const _: () = { use millrace::kafka::core_dirs::{DAMAGED_DIR_SUFFIX, core_dir, damaged_offsets_dir,
        damaged_offsets_of}; };
    const _: () = { use millrace::kafka::create::{Created, automatically, internal_topic, topics}; };
    const _: () = { use millrace::kafka::dispatch::{Reply, handle, produce, unsupported_api_versions}; };
    const _: () = { use millrace::kafka::endpoints::{Departures, Endpoint, Endpoints, down, node_of, nodes_of, offline};
        };
    const _: () = { use millrace::kafka::errors::{Failure, of_heartbeat, of_partition, of_produce,
        of_transactional_offsets}; };
    const _: () = { use millrace::kafka::features::{DERIVED, Derived, LEVEL, level_for}; };
    const _: () = { use millrace::kafka::fetch::{reads, response, times}; };
    const _: () = { use millrace::kafka::fetch::reads::{Asked, Outcomes, Reads}; };
    const _: () = { use millrace::kafka::fetch::response::{append, of_error, of_read}; };
    const _: () = { use millrace::kafka::fetch::times::{Unpacked}; };
    const _: () = { use millrace::kafka::handlers::{add_offsets_to_txn, add_partitions_to_txn, add_raft_voter,
        alter_client_quotas, alter_configs, alter_partition_reassignments, alter_replica_log_dirs,
        alter_share_group_offsets, alter_user_scram_credentials, api_versions, consumer_group_describe,
        consumer_group_heartbeat, create_acls, create_partitions, create_topics, delete_acls, delete_groups,
        delete_records, delete_share_group_offsets, delete_topics, describe_acls, describe_client_quotas,
        describe_cluster, describe_configs, describe_groups, describe_log_dirs, describe_producers, describe_quorum,
        describe_share_group_offsets, describe_topic_partitions, describe_transactions, describe_user_scram_credentials,
        elect_leaders, end_txn, fetch, find_coordinator, heartbeat, incremental_alter_configs, init_producer_id,
        join_group, leave_group, list_config_resources, list_groups, list_offsets, list_partition_reassignments,
        list_transactions, metadata, offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce,
        remove_raft_voter, share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat, sync_group,
        txn_offset_commit, unregister_broker, update_features, write_txn_markers}; };
    const _: () = { use millrace::kafka::handlers::add_offsets_to_txn::{handle}; };
    const _: () = { use millrace::kafka::handlers::add_partitions_to_txn::{handle}; };
    const _: () = { use millrace::kafka::handlers::add_raft_voter::{handle}; };
    const _: () = { use millrace::kafka::handlers::alter_client_quotas::{handle}; };
    const _: () = { use millrace::kafka::handlers::alter_configs::{handle}; };
    const _: () = { use millrace::kafka::handlers::alter_partition_reassignments::{handle}; };
    const _: () = { use millrace::kafka::handlers::alter_replica_log_dirs::{handle}; };
    const _: () = { use millrace::kafka::handlers::alter_share_group_offsets::{handle}; };
    const _: () = { use millrace::kafka::handlers::alter_user_scram_credentials::{handle}; };
    const _: () = { use millrace::kafka::handlers::api_versions::{handle, unsupported}; };
    const _: () = { use millrace::kafka::handlers::consumer_group_describe::{handle}; };
    const _: () = { use millrace::kafka::handlers::consumer_group_heartbeat::{handle}; };
    const _: () = { use millrace::kafka::handlers::create_acls::{handle}; };
    const _: () = { use millrace::kafka::handlers::create_partitions::{handle}; };
    const _: () = { use millrace::kafka::handlers::create_topics::{handle}; };
    const _: () = { use millrace::kafka::handlers::delete_acls::{handle}; };
    const _: () = { use millrace::kafka::handlers::delete_groups::{handle}; };
    const _: () = { use millrace::kafka::handlers::delete_records::{handle}; };
    const _: () = { use millrace::kafka::handlers::delete_share_group_offsets::{handle}; };
    const _: () = { use millrace::kafka::handlers::delete_topics::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_acls::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_client_quotas::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_cluster::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_configs::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_groups::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_log_dirs::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_producers::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_quorum::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_share_group_offsets::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_topic_partitions::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_transactions::{handle}; };
    const _: () = { use millrace::kafka::handlers::describe_user_scram_credentials::{handle}; };
    const _: () = { use millrace::kafka::handlers::elect_leaders::{handle}; };
    const _: () = { use millrace::kafka::handlers::end_txn::{handle}; };
    const _: () = { use millrace::kafka::handlers::fetch::{handle}; };
    const _: () = { use millrace::kafka::handlers::find_coordinator::{handle}; };
    const _: () = { use millrace::kafka::handlers::heartbeat::{handle}; };
    const _: () = { use millrace::kafka::handlers::incremental_alter_configs::{handle}; };
    const _: () = { use millrace::kafka::handlers::init_producer_id::{handle, handle_as}; };
    const _: () = { use millrace::kafka::handlers::join_group::{handle}; };
    const _: () = { use millrace::kafka::handlers::leave_group::{handle}; };
    const _: () = { use millrace::kafka::handlers::list_config_resources::{handle}; };
    const _: () = { use millrace::kafka::handlers::list_groups::{handle}; };
    const _: () = { use millrace::kafka::handlers::list_offsets::{handle}; };
    const _: () = { use millrace::kafka::handlers::list_partition_reassignments::{handle}; };
    const _: () = { use millrace::kafka::handlers::list_transactions::{handle}; };
    const _: () = { use millrace::kafka::handlers::metadata::{handle}; };
    const _: () = { use millrace::kafka::handlers::offset_commit::{handle, handle_as}; };
    const _: () = { use millrace::kafka::handlers::offset_delete::{handle}; };
    const _: () = { use millrace::kafka::handlers::offset_fetch::{handle}; };
    const _: () = { use millrace::kafka::handlers::offset_for_leader_epoch::{handle}; };
    const _: () = { use millrace::kafka::handlers::produce::{Outcome, Prepared, append, prepare}; };
    const _: () = { use millrace::kafka::handlers::remove_raft_voter::{handle}; };
    const _: () = { use millrace::kafka::handlers::share_acknowledge::{handle}; };
    const _: () = { use millrace::kafka::handlers::share_fetch::{handle}; };
    const _: () = { use millrace::kafka::handlers::share_group_describe::{handle}; };
    const _: () = { use millrace::kafka::handlers::share_group_heartbeat::{handle}; };
    const _: () = { use millrace::kafka::handlers::sync_group::{handle}; };
    const _: () = { use millrace::kafka::handlers::txn_offset_commit::{handle}; };
    const _: () = { use millrace::kafka::handlers::unregister_broker::{handle}; };
    const _: () = { use millrace::kafka::handlers::update_features::{handle}; };
    const _: () = { use millrace::kafka::handlers::write_txn_markers::{handle}; };
    const _: () = { use millrace::kafka::idle::{Connections, wait_max, watch}; };
    const _: () = { use millrace::kafka::limits::{buckets, connection_counts, long_responses, request_memory,
        response_memory, unpacking_memory}; };
    const _: () = { use millrace::kafka::limits::buckets::{Bucket, Buckets, Tolerance}; };
    const _: () = { use millrace::kafka::limits::connection_counts::{Admitted, ConnectionCounts, ConnectionRefused,
        LimitsByAddress, RefusalReason}; };
    const _: () = { use millrace::kafka::limits::long_responses::{LongResponses}; };
    const _: () = { use millrace::kafka::limits::request_memory::{RequestMemory, RequestPermit}; };
    const _: () = { use millrace::kafka::limits::response_memory::{ConnectionUnread, UnreadResponses, take}; };
    const _: () = { use millrace::kafka::limits::unpacking_memory::{BorrowedUnpacker, UnpackingMemory}; };
    const _: () = { use millrace::kafka::listen::{Bound, ListenError, accept, bind_all, resolve}; };
    const _: () = { use millrace::kafka::login::{Login, Step}; };
    const _: () = { use millrace::kafka::long_responses::{LongResponses}; };
    const _: () = { use millrace::kafka::operations::{OF_CLUSTERS, OF_GROUPS, OF_TOPICS, told}; };
    const _: () = { use millrace::kafka::provider_keys::{ProviderKeys, tls_config}; };
    const _: () = { use millrace::kafka::quota_entities::{CLIENT_ID, IP, USER, parts, read}; };
    const _: () = { use millrace::kafka::quotas::{Bucket, Buckets, ClientQuotas, Excess, OverQuota, TOO_MANY_CHANGES,
        Tolerance, now}; };
    const _: () = { use millrace::kafka::raft_voters::{record, set}; };
    const _: () = { use millrace::kafka::reads::{Asked, Outcomes, Reads}; };
    const _: () = { use millrace::kafka::repeats::{Named, Repeats, keep_last, leave_out}; };
    const _: () = { use millrace::kafka::request_memory::{RequestMemory, RequestPermit}; };
    const _: () = { use millrace::kafka::response_memory::{ConnectionUnread, UnreadResponses, take}; };
    const _: () = { use millrace::kafka::security::{Security, SecurityError, authorizer, connections_by_ip}; };
    const _: () = { use millrace::kafka::service::{Buffers, Clients, Local, Owner, Peer, Reply, Service, Unappended,
        api_stats, endpoints, idle, quotas, sessions, share_sessions}; };
    const _: () = { use millrace::kafka::service::api_stats::{ApiStats, RequestReport}; };
    const _: () = { use millrace::kafka::service::endpoints::{Departures, Endpoint, Endpoints, down, node_of, nodes_of,
        offline}; };
    const _: () = { use millrace::kafka::service::idle::{Connections, wait_max, watch}; };
    const _: () = { use millrace::kafka::service::quotas::{ClientQuotas, Excess, OverQuota, TOO_MANY_CHANGES, now}; };
    const _: () = { use millrace::kafka::service::sessions::{Partitions, SessionError, SessionPartition, Sessions, Told,
        Wanted}; };
    const _: () = { use millrace::kafka::service::share_sessions::{CLOSING, Change, CountsMax, OPENING, Session,
        SessionKey, ShareSessionError, ShareSessions}; };
    const _: () = { use millrace::kafka::sessions::{Partitions, SessionError, SessionPartition, Sessions, Told, Wanted};
        };
    const _: () = { use millrace::kafka::share::{acknowledgements, close_sessions, deliveries, identify, index, invalid,
        key, leaders, lock_duration_ms, release}; };
    const _: () = { use millrace::kafka::share::acknowledgements::{Acknowledgements, Confirmations}; };
    const _: () = { use millrace::kafka::share::deliveries::{Outcomes, RESPONSE_BYTES_MAX, acquire}; };
    const _: () = { use millrace::kafka::share::leaders::{Address, Leaders}; };
    const _: () = { use millrace::kafka::slow_requests::{Stages, watch_pauses}; };
    const _: () = { use millrace::kafka::times::{Unpacked}; };
    const _: () = { use millrace::kafka::token_keys::{TokenKeys}; };
    const _: () = { use millrace::kafka::topics::{catch_up, find, view_for}; };
    const _: () = { use millrace::kafka::unpacking_memory::{BorrowedUnpacker, UnpackingMemory}; };
    const _: () = { use millrace::listen::{Bound, ListenError, accept, bind_all, resolve}; };
    const _: () = { use millrace::log_rate_limiter::{LogRateLimiter}; };
    const _: () = { use millrace::logging::{AUDIT, AuditFile, Buffers, end_soon, name_topics, set_levels, start}; };
    const _: () = { use millrace::monitoring::{Bound, Monitor, MonitoringError, bind, browse, start}; };
    const _: () = { use millrace::monitoring::browse::{Decided, Found, Start, batches, cursor, merge, messages,
        partitions, read, read_isolated, record, sinks}; };
    const _: () = { use millrace::monitoring::browse::batches::{Batches, DECOMPRESSED_MAX, DECOMPRESSED_USUAL, Item,
        Sink, Stop, Walked}; };
    const _: () = { use millrace::monitoring::browse::cursor::{Cursor, InvalidCursor, Progress}; };
    const _: () = { use millrace::monitoring::browse::merge::{Direction, Merge, PAGE_BYTES, Rank}; };
    const _: () = { use millrace::monitoring::browse::messages::{Answer, Bounds, Entry, PARTITIONS_MAX, Place, Question,
        RECORDS_MAX, Reader, Span, Task, Walk}; };
    const _: () = { use millrace::monitoring::browse::partitions::{Led, Outline, batch_at, outlines, read}; };
    const _: () = { use millrace::monitoring::browse::record::{Format, Match, Part, Record}; };
    const _: () = { use millrace::monitoring::browse::sinks::{Before, Matches, Newest}; };
    const _: () = { use millrace::node::{Coordinator, Node, admission, balance, brokers, controller, core_transfer,
        join, lease, liveness, member, producer_ids, quorum, services, suspicion}; };
    const _: () = { use millrace::node::admission::{admit}; };
    const _: () = { use millrace::node::balance::{run}; };
    const _: () = { use millrace::node::brokers::{Cause, RegisterError, alter_isr, give_up, is_spare, lead_anew,
        register, resign, run}; };
    const _: () = { use millrace::node::controller::{CaughtUp, ControllerDriver, DRAINING, create_internal, defaults,
        propose, propose_each}; };
    const _: () = { use millrace::node::core_transfer::{CoreTransfers, check}; };
    const _: () = { use millrace::node::join::{JoinError, Joining, coordinate, join, register}; };
    const _: () = { use millrace::node::lease::{run}; };
    const _: () = { use millrace::node::liveness::{hold, watch}; };
    const _: () = { use millrace::node::member::{coordinate, start}; };
    const _: () = { use millrace::node::producer_ids::{ProducerIds}; };
    const _: () = { use millrace::node::quorum::{QuorumDriver, QuorumLink, begin_log, open_log}; };
    const _: () = { use millrace::node::services::{NodePlatform, Surroundings}; };
    const _: () = { use millrace::node::suspicion::{suspect, trust}; };
    const _: () = { use millrace::offline::{Log, OfflineError, Read, Stored}; };
    const _: () = { use millrace::peers::{ClusterConfigError, FRAME_MAX, Members, Peers, QuorumMember, ca, contacts,
        credentials, dial, introduce, ports, serve}; };
    const _: () = { use millrace::peers::ca::{Ca, NODE_DAYS, Usage}; };
    const _: () = { use millrace::peers::contacts::{Contacts}; };
    const _: () = { use millrace::peers::credentials::{CredentialsError, Expiry, Loaded, NodeCredentials,
        remind_of_certificates, remind_of_keystores, replace, write_issued, write_new}; };
    const _: () = { use millrace::peers::dial::{first_shard, open}; };
    const _: () = { use millrace::peers::introduce::{find_cluster, is_refused}; };
    const _: () = { use millrace::peers::ports::{Ports, PortsError, bind, open}; };
    const _: () = { use millrace::peers::serve::{run}; };
    const _: () = { use millrace::placement::{ShardThreads}; };
    const _: () = { use millrace::power_loss::{PowerLoss, begin, end}; };
    const _: () = { use millrace::random::{bytes}; };
    const _: () = { use millrace::registrations::{accepted, begin, last_start}; };
    const _: () = { use millrace::replication::{Replication, assign, calls, following, high_watermark_checkpoints, hold,
        leading, node_calls, partition_operations, resume, services, slot}; };
    const _: () = { use millrace::replication::calls::{CallError, CallKind, Calls, PAYLOAD_MAX, Refusal, Request,
        Shards, TIMEOUT, call, handle, pause, serve_stream, start}; };
    const _: () = { use millrace::replication::following::{serve}; };
    const _: () = { use millrace::replication::high_watermark_checkpoints::{Checkpoints, find, note, remember, run}; };
    const _: () = { use millrace::replication::leading::{run, step_down}; };
    const _: () = { use millrace::replication::node_calls::{NodeCallError, call_node}; };
    const _: () = { use millrace::replication::partition_operations::{Acked, Append, Appended, Given, Isolation, Looked,
        Lookup, More, Read, Together, Wait, Waiting, append, append_if, append_marker, append_own, lookup,
        lookup_isolated, read, read_isolated, wait_for_bytes, wait_for_news}; };
    const _: () = { use millrace::replication::partition_operations::append::{Acked, Append, Appended, Client, Origin,
        Wait, append, append_as, append_each, append_for, append_if, append_marker, append_own}; };
    const _: () = { use millrace::replication::services::{Connector, Controller, LinuxQuic, Platform, ReceiveFrames,
        SendFrames, Stream}; };
    const _: () = { use millrace::replication::slot::{Slot}; };
    const _: () = { use millrace::router::{Job, Part, Router, Stopping, by_shard, run}; };
    const _: () = { use millrace::scrubber::{start}; };
    const _: () = { use millrace::server::{ServeError, first_user, serve, serve_announcing}; };
    const _: () = { use millrace::server::first_user::{check, from_environment}; };
    const _: () = { use millrace::shard::{cleaner_stats, context, durability, install, levels, scrubber_stats, settings,
        topics, view}; };
    const _: () = { use millrace::shard::cleaner_stats::{Backlog, CleanerStats}; };
    const _: () = { use millrace::shard::context::{Context, Shared}; };
    const _: () = { use millrace::shard::durability::{Level}; };
    const _: () = { use millrace::shard::install::{Roles}; };
    const _: () = { use millrace::shard::levels::{compaction_warning, describe, enabled_between, name_topics}; };
    const _: () = { use millrace::shard::scrubber_stats::{ScrubberStats}; };
    const _: () = { use millrace::shard::topics::{INTERNAL_TOPICS, InternalTopic, METADATA_KEY, METADATA_TOPIC_ID,
        OFFSETS, OFFSETS_TOPIC, SHARE_STATE, SHARE_STATE_TOPIC, TRANSACTIONS, TRANSACTIONS_TOPIC, is_internal}; };
    const _: () = { use millrace::shard::view::{Resolved, View, check_epoch, registered_anew}; };
    const _: () = { use millrace::share::{dead_letters, partitions, store}; };
    const _: () = { use millrace::share::dead_letters::{DeadLetters, Sent, Validator}; };
    const _: () = { use millrace::share::partitions::{Deliveries, Delivery, Fetch, ShareError, SharePartitions, Ticket,
        Totals}; };
    const _: () = { use millrace::share::store::{Metadata, Store, TopicCreator, check_enabled}; };
    const _: () = { use millrace::store::{Listing, ObjectStore, StoreError}; };
    const _: () = { use millrace::tune::{Tune, TuneError, TuneFailure}; };
    const _: () = { use millrace_broker::{address, compaction, config, coordinator, data_dir, error, hangups, host,
        kafka, log_rate_limiter, logging, node, peers, random, replication, router, scrubber, server, shard, share,
        store}; };
    const _: () = { use millrace_broker::address::{AddressError, join, of_brokers, split, split_told}; };
    const _: () = { use millrace_broker::compaction::{horizon, start}; };
    const _: () = { use millrace_broker::compaction::horizon::{ArchivedHorizon, ArchivedReport, ArchivedStanding,
        Horizon, HorizonResolver, Report, ReportResolver, Standing, StandingResolver}; };
    const _: () = { use millrace_broker::config::{AdminProtocol, Alterable, AuthorizerClass, BrokerSettings, ByteSize,
        CleanupPolicy, CompressionType, ConfigError, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, Decimal, Durability,
        GroupAssignor, GroupMigration, GroupSources, Kind, LocalSocketUsers, LogFormat, MEMORY_MIN, Origin,
        ReplicaSelector, Runtime, SaslMechanism, SecurityProtocol, ShardPlacement, Sources, SslClientAuth,
        StaticSettings, StoreError, TimestampType, TlsVersion, TopicSettings, as_json, as_toml, for_terminal,
        read_properties, registry, units}; };
    const _: () = { use millrace_broker::config::registry::{Entry, Scope, broker_settings, find_broker_setting,
        find_group_setting, find_topic_setting, group_settings, topic_settings}; };
    const _: () = { use millrace_broker::config::units::{UnitError, parse_duration, plain, readable}; };
    const _: () = { use millrace_broker::coordinator::{admission, balance, brokers, controller, core_transfer, groups,
        join, lease, liveness, member, node, producer_ids, quorum, quorum_link, runtime, services, share, suspicion,
        transactions}; };
    const _: () = { use millrace_broker::coordinator::admission::{admit}; };
    const _: () = { use millrace_broker::coordinator::balance::{run}; };
    const _: () = { use millrace_broker::coordinator::brokers::{Cause, RegisterError, alter_isr, give_up, is_spare,
        lead_anew, register, resign, run}; };
    const _: () = { use millrace_broker::coordinator::controller::{CaughtUp, ControllerDriver, DRAINING,
        create_internal, defaults, propose, propose_each}; };
    const _: () = { use millrace_broker::coordinator::core_transfer::{CoreTransfers, check}; };
    const _: () = { use millrace_broker::coordinator::groups::{GroupsDriver, Metadata, RequestedOffset,
        TransactionalCommit, partition_of}; };
    const _: () = { use millrace_broker::coordinator::join::{JoinError, Joining, coordinate, join, register}; };
    const _: () = { use millrace_broker::coordinator::lease::{run}; };
    const _: () = { use millrace_broker::coordinator::liveness::{hold, watch}; };
    const _: () = { use millrace_broker::coordinator::member::{coordinate, start}; };
    const _: () = { use millrace_broker::coordinator::node::{Coordinator, Node}; };
    const _: () = { use millrace_broker::coordinator::producer_ids::{ProducerIds}; };
    const _: () = { use millrace_broker::coordinator::quorum::{QuorumDriver, QuorumLink, begin_log, open_log}; };
    const _: () = { use millrace_broker::coordinator::quorum_link::{QuorumLink}; };
    const _: () = { use millrace_broker::coordinator::runtime::{Instance, Output, Producer, Record, ReplyId, Runtime,
        StateMachine, Unavailable}; };
    const _: () = { use millrace_broker::coordinator::services::{NodePlatform, Surroundings}; };
    const _: () = { use millrace_broker::coordinator::share::{ShareCoordinator}; };
    const _: () = { use millrace_broker::coordinator::suspicion::{suspect, trust}; };
    const _: () = { use millrace_broker::coordinator::transactions::{Admission, FirstShard, Transactions, Writer,
        check_enabled, coordinating}; };
    const _: () = { use millrace_broker::data_dir::{identity, power_loss, registrations}; };
    const _: () = { use millrace_broker::data_dir::identity::{Identity, IdentityError, Undo, lock, node_id, open}; };
    const _: () = { use millrace_broker::data_dir::power_loss::{PowerLoss, begin, end}; };
    const _: () = { use millrace_broker::data_dir::registrations::{accepted, begin, last_start}; };
    const _: () = { use millrace_broker::error::{BrokerError, MetadataError}; };
    const _: () = { use millrace_broker::hangups::{Hangup, Hangups, Watch}; };
    const _: () = { use millrace_broker::host::{container, cpus, doctor, memory, placement}; };
    const _: () = { use millrace_broker::host::container::{Limit, MEMORY_MIN, cpu_quota, memory}; };
    const _: () = { use millrace_broker::host::cpus::{allowed, format_list, of_helpers, of_shards, parse_list, shards,
        usable}; };
    const _: () = { use millrace_broker::host::doctor::{Finding, Level, examine, examine_for}; };
    const _: () = { use millrace_broker::host::memory::{give_back_in_background}; };
    const _: () = { use millrace_broker::host::placement::{ShardThreads}; };
    const _: () = { use millrace_broker::kafka::{access, acls, api_stats, audit, auth, check, common, configs,
        connection, connection_counts, core_dirs, create, dispatch, endpoints, errors, features, fetch, handlers, idle,
        limits, listen, login, long_responses, operations, provider_keys, quota_entities, quotas, raft_voters, reads,
        repeats, request_memory, response_memory, security, service, sessions, share, slow_requests, times, token_keys,
        topics, unpacking_memory}; };
    const _: () = { use millrace_broker::kafka::access::{ANONYMOUS, Access, Ask, Authorizer, Correction, Guard, Guarded,
        Owner, cluster, groups, guard, may, share, topics}; };
    const _: () = { use millrace_broker::kafka::access::share::{RefusedTopics, may_read_all}; };
    const _: () = { use millrace_broker::kafka::acls::{Given, check_authorizer, one}; };
    const _: () = { use millrace_broker::kafka::api_stats::{ApiStats, RequestReport}; };
    const _: () = { use millrace_broker::kafka::audit::{Deed, note}; };
    const _: () = { use millrace_broker::kafka::auth::{audit, authorizer, provider_keys, security, token_keys}; };
    const _: () = { use millrace_broker::kafka::auth::audit::{Deed, note}; };
    const _: () = { use millrace_broker::kafka::auth::authorizer::{ANONYMOUS, Access, Authorizer}; };
    const _: () = { use millrace_broker::kafka::auth::provider_keys::{ProviderKeys, tls_config}; };
    const _: () = { use millrace_broker::kafka::auth::security::{Security, SecurityError, authorizer,
        connections_by_ip}; };
    const _: () = { use millrace_broker::kafka::auth::token_keys::{TokenKeys}; };
    const _: () = { use millrace_broker::kafka::check::{Refused, batch}; };
    const _: () = { use millrace_broker::kafka::common::{acls, check, configs, core_dirs, create, dead_letters,
        features, operations, quota_entities, raft_voters, repeats, share_offsets, topics, transactions}; };
    const _: () = { use millrace_broker::kafka::common::acls::{Given, check_authorizer, one}; };
    const _: () = { use millrace_broker::kafka::common::check::{Refused, batch}; };
    const _: () = { use millrace_broker::kafka::common::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, Effective,
        GROUP, Named, SETTINGS_OF_ONE, SOURCE_DEFAULT, SOURCE_DYNAMIC_BROKER, SOURCE_DYNAMIC_DEFAULT, SOURCE_GROUP,
        SOURCE_STATIC, SOURCE_TOPIC, TOPIC, alter, broker_entries, derived_entries, group_entries, resource,
        topic_entries, topic_entries_on}; };
    const _: () = { use millrace_broker::kafka::common::core_dirs::{DAMAGED_DIR_SUFFIX, core_dir, damaged_offsets_dir,
        damaged_offsets_of}; };
    const _: () = { use millrace_broker::kafka::common::create::{Created, automatically, internal_topic, topics}; };
    const _: () = { use millrace_broker::kafka::common::dead_letters::{validate_with}; };
    const _: () = { use millrace_broker::kafka::common::features::{DERIVED, Derived, LEVEL, level_for}; };
    const _: () = { use millrace_broker::kafka::common::operations::{OF_CLUSTERS, OF_GROUPS, OF_TOPICS, told}; };
    const _: () = { use millrace_broker::kafka::common::quota_entities::{CLIENT_ID, IP, USER, parts, read}; };
    const _: () = { use millrace_broker::kafka::common::raft_voters::{record, set}; };
    const _: () = { use millrace_broker::kafka::common::repeats::{Named, Repeats, keep_last, leave_out}; };
    const _: () = { use millrace_broker::kafka::common::share_offsets::{check, learn_level, partition, topic_id}; };
    const _: () = { use millrace_broker::kafka::common::topics::{catch_up, find, view_for}; };
    const _: () = { use millrace_broker::kafka::common::transactions::{added, handle, marked, on_coordinator}; };
    const _: () = { use millrace_broker::kafka::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, Effective, GROUP,
        Named, SETTINGS_OF_ONE, SOURCE_DEFAULT, SOURCE_DYNAMIC_BROKER, SOURCE_DYNAMIC_DEFAULT, SOURCE_GROUP,
        SOURCE_STATIC, SOURCE_TOPIC, TOPIC, alter, broker_entries, derived_entries, group_entries, resource,
        topic_entries, topic_entries_on}; };
    const _: () = { use millrace_broker::kafka::connection::{Entrance, Peer, dispatch, login, serve, slow_requests}; };
    const _: () = { use millrace_broker::kafka::connection::dispatch::{handle, produce, unsupported_api_versions}; };
    const _: () = { use millrace_broker::kafka::connection::login::{Login, Step}; };
    const _: () = { use millrace_broker::kafka::connection::slow_requests::{Stages, watch_pauses}; };
    const _: () = { use millrace_broker::kafka::connection_counts::{Admitted, ConnectionCounts, ConnectionRefused,
        LimitsByAddress, RefusalReason}; };
    const _: () = { use millrace_broker::kafka::core_dirs::{DAMAGED_DIR_SUFFIX, core_dir, damaged_offsets_dir,
        damaged_offsets_of}; };
    const _: () = { use millrace_broker::kafka::create::{Created, automatically, internal_topic, topics}; };
    const _: () = { use millrace_broker::kafka::dispatch::{Reply, handle, produce, unsupported_api_versions}; };
    const _: () = { use millrace_broker::kafka::endpoints::{Departures, Endpoint, Endpoints, down, node_of, nodes_of,
        offline}; };
    const _: () = { use millrace_broker::kafka::errors::{Failure, of_heartbeat, of_partition, of_produce,
        of_transactional_offsets}; };
    const _: () = { use millrace_broker::kafka::features::{DERIVED, Derived, LEVEL, level_for}; };
    const _: () = { use millrace_broker::kafka::fetch::{reads, response, times}; };
    const _: () = { use millrace_broker::kafka::fetch::reads::{Asked, Outcomes, Reads}; };
    const _: () = { use millrace_broker::kafka::fetch::response::{append, of_error, of_read}; };
    const _: () = { use millrace_broker::kafka::fetch::times::{Unpacked}; };
    const _: () = { use millrace_broker::kafka::handlers::{add_offsets_to_txn, add_partitions_to_txn, add_raft_voter,
        alter_client_quotas, alter_configs, alter_partition_reassignments, alter_replica_log_dirs,
        alter_share_group_offsets, alter_user_scram_credentials, api_versions, consumer_group_describe,
        consumer_group_heartbeat, create_acls, create_partitions, create_topics, delete_acls, delete_groups,
        delete_records, delete_share_group_offsets, delete_topics, describe_acls, describe_client_quotas,
        describe_cluster, describe_configs, describe_groups, describe_log_dirs, describe_producers, describe_quorum,
        describe_share_group_offsets, describe_topic_partitions, describe_transactions, describe_user_scram_credentials,
        elect_leaders, end_txn, fetch, find_coordinator, heartbeat, incremental_alter_configs, init_producer_id,
        join_group, leave_group, list_config_resources, list_groups, list_offsets, list_partition_reassignments,
        list_transactions, metadata, offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce,
        remove_raft_voter, share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat, sync_group,
        txn_offset_commit, unregister_broker, update_features, write_txn_markers}; };
    const _: () = { use millrace_broker::kafka::handlers::add_offsets_to_txn::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::add_partitions_to_txn::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::add_raft_voter::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::alter_client_quotas::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::alter_configs::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::alter_partition_reassignments::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::alter_replica_log_dirs::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::alter_share_group_offsets::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::alter_user_scram_credentials::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::api_versions::{handle, unsupported}; };
    const _: () = { use millrace_broker::kafka::handlers::consumer_group_describe::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::consumer_group_heartbeat::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::create_acls::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::create_partitions::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::create_topics::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::delete_acls::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::delete_groups::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::delete_records::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::delete_share_group_offsets::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::delete_topics::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_acls::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_client_quotas::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_cluster::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_configs::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_groups::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_log_dirs::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_producers::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_quorum::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_share_group_offsets::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_topic_partitions::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_transactions::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::describe_user_scram_credentials::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::elect_leaders::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::end_txn::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::fetch::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::find_coordinator::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::heartbeat::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::incremental_alter_configs::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::init_producer_id::{handle, handle_as}; };
    const _: () = { use millrace_broker::kafka::handlers::join_group::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::leave_group::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::list_config_resources::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::list_groups::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::list_offsets::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::list_partition_reassignments::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::list_transactions::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::metadata::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::offset_commit::{handle, handle_as}; };
    const _: () = { use millrace_broker::kafka::handlers::offset_delete::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::offset_fetch::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::offset_for_leader_epoch::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::produce::{Outcome, Prepared, append, prepare}; };
    const _: () = { use millrace_broker::kafka::handlers::remove_raft_voter::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::share_acknowledge::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::share_fetch::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::share_group_describe::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::share_group_heartbeat::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::sync_group::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::txn_offset_commit::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::unregister_broker::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::update_features::{handle}; };
    const _: () = { use millrace_broker::kafka::handlers::write_txn_markers::{handle}; };
    const _: () = { use millrace_broker::kafka::idle::{Connections, wait_max, watch}; };
    const _: () = { use millrace_broker::kafka::limits::{buckets, connection_counts, long_responses, request_memory,
        response_memory, unpacking_memory}; };
    const _: () = { use millrace_broker::kafka::limits::buckets::{Bucket, Buckets, Tolerance}; };
    const _: () = { use millrace_broker::kafka::limits::connection_counts::{Admitted, ConnectionCounts,
        ConnectionRefused, LimitsByAddress, RefusalReason}; };
    const _: () = { use millrace_broker::kafka::limits::long_responses::{LongResponses}; };
    const _: () = { use millrace_broker::kafka::limits::request_memory::{RequestMemory, RequestPermit}; };
    const _: () = { use millrace_broker::kafka::limits::response_memory::{ConnectionUnread, UnreadResponses, take}; };
    const _: () = { use millrace_broker::kafka::limits::unpacking_memory::{BorrowedUnpacker, UnpackingMemory}; };
    const _: () = { use millrace_broker::kafka::listen::{Bound, ListenError, accept, bind_all, resolve}; };
    const _: () = { use millrace_broker::kafka::login::{Login, Step}; };
    const _: () = { use millrace_broker::kafka::long_responses::{LongResponses}; };
    const _: () = { use millrace_broker::kafka::operations::{OF_CLUSTERS, OF_GROUPS, OF_TOPICS, told}; };
    const _: () = { use millrace_broker::kafka::provider_keys::{ProviderKeys, tls_config}; };
    const _: () = { use millrace_broker::kafka::quota_entities::{CLIENT_ID, IP, USER, parts, read}; };
    const _: () = { use millrace_broker::kafka::quotas::{Bucket, Buckets, ClientQuotas, Excess, OverQuota,
        TOO_MANY_CHANGES, Tolerance, now}; };
    const _: () = { use millrace_broker::kafka::raft_voters::{record, set}; };
    const _: () = { use millrace_broker::kafka::reads::{Asked, Outcomes, Reads}; };
    const _: () = { use millrace_broker::kafka::repeats::{Named, Repeats, keep_last, leave_out}; };
    const _: () = { use millrace_broker::kafka::request_memory::{RequestMemory, RequestPermit}; };
    const _: () = { use millrace_broker::kafka::response_memory::{ConnectionUnread, UnreadResponses, take}; };
    const _: () = { use millrace_broker::kafka::security::{Security, SecurityError, authorizer, connections_by_ip}; };
    const _: () = { use millrace_broker::kafka::service::{Buffers, Clients, Local, Owner, Peer, Reply, Service,
        Unappended, api_stats, endpoints, idle, quotas, sessions, share_sessions}; };
    const _: () = { use millrace_broker::kafka::service::api_stats::{ApiStats, RequestReport}; };
    const _: () = { use millrace_broker::kafka::service::endpoints::{Departures, Endpoint, Endpoints, down, node_of,
        nodes_of, offline}; };
    const _: () = { use millrace_broker::kafka::service::idle::{Connections, wait_max, watch}; };
    const _: () = { use millrace_broker::kafka::service::quotas::{ClientQuotas, Excess, OverQuota, TOO_MANY_CHANGES,
        now}; };
    const _: () = { use millrace_broker::kafka::service::sessions::{Partitions, SessionError, SessionPartition,
        Sessions, Told, Wanted}; };
    const _: () = { use millrace_broker::kafka::service::share_sessions::{CLOSING, Change, CountsMax, OPENING, Session,
        SessionKey, ShareSessionError, ShareSessions}; };
    const _: () = { use millrace_broker::kafka::sessions::{Partitions, SessionError, SessionPartition, Sessions, Told,
        Wanted}; };
    const _: () = { use millrace_broker::kafka::share::{acknowledgements, close_sessions, deliveries, identify, index,
        invalid, key, leaders, lock_duration_ms, release}; };
    const _: () = { use millrace_broker::kafka::share::acknowledgements::{Acknowledgements, Confirmations}; };
    const _: () = { use millrace_broker::kafka::share::deliveries::{Outcomes, RESPONSE_BYTES_MAX, acquire}; };
    const _: () = { use millrace_broker::kafka::share::leaders::{Address, Leaders}; };
    const _: () = { use millrace_broker::kafka::slow_requests::{Stages, watch_pauses}; };
    const _: () = { use millrace_broker::kafka::times::{Unpacked}; };
    const _: () = { use millrace_broker::kafka::token_keys::{TokenKeys}; };
    const _: () = { use millrace_broker::kafka::topics::{catch_up, find, view_for}; };
    const _: () = { use millrace_broker::kafka::unpacking_memory::{BorrowedUnpacker, UnpackingMemory}; };
    const _: () = { use millrace_broker::log_rate_limiter::{LogRateLimiter}; };
    const _: () = { use millrace_broker::logging::{AUDIT, AuditFile, Buffers, end_soon, name_topics, set_levels, start};
        };
    const _: () = { use millrace_broker::node::{Coordinator, Node, admission, balance, brokers, controller,
        core_transfer, join, lease, liveness, member, producer_ids, quorum, services, suspicion}; };
    const _: () = { use millrace_broker::node::admission::{admit}; };
    const _: () = { use millrace_broker::node::balance::{run}; };
    const _: () = { use millrace_broker::node::brokers::{Cause, RegisterError, alter_isr, give_up, is_spare, lead_anew,
        register, resign, run}; };
    const _: () = { use millrace_broker::node::controller::{CaughtUp, ControllerDriver, DRAINING, create_internal,
        defaults, propose, propose_each}; };
    const _: () = { use millrace_broker::node::core_transfer::{CoreTransfers, check}; };
    const _: () = { use millrace_broker::node::join::{JoinError, Joining, coordinate, join, register}; };
    const _: () = { use millrace_broker::node::lease::{run}; };
    const _: () = { use millrace_broker::node::liveness::{hold, watch}; };
    const _: () = { use millrace_broker::node::member::{coordinate, start}; };
    const _: () = { use millrace_broker::node::producer_ids::{ProducerIds}; };
    const _: () = { use millrace_broker::node::quorum::{QuorumDriver, QuorumLink, begin_log, open_log}; };
    const _: () = { use millrace_broker::node::services::{NodePlatform, Surroundings}; };
    const _: () = { use millrace_broker::node::suspicion::{suspect, trust}; };
    const _: () = { use millrace_broker::peers::{ClusterConfigError, FRAME_MAX, Members, Peers, QuorumMember, ca,
        contacts, credentials, dial, introduce, ports, serve}; };
    const _: () = { use millrace_broker::peers::ca::{Ca, NODE_DAYS, Usage}; };
    const _: () = { use millrace_broker::peers::contacts::{Contacts}; };
    const _: () = { use millrace_broker::peers::credentials::{CredentialsError, Expiry, Loaded, NodeCredentials,
        remind_of_certificates, remind_of_keystores, replace, write_issued, write_new}; };
    const _: () = { use millrace_broker::peers::dial::{first_shard, open}; };
    const _: () = { use millrace_broker::peers::introduce::{find_cluster, is_refused}; };
    const _: () = { use millrace_broker::peers::ports::{Ports, PortsError, bind, open}; };
    const _: () = { use millrace_broker::peers::serve::{run}; };
    const _: () = { use millrace_broker::random::{bytes}; };
    const _: () = { use millrace_broker::replication::{Replication, assign, calls, following,
        high_watermark_checkpoints, hold, leading, node_calls, partition_operations, resume, services, slot}; };
    const _: () = { use millrace_broker::replication::calls::{CallError, CallKind, Calls, PAYLOAD_MAX, Refusal, Request,
        Shards, TIMEOUT, call, handle, pause, serve_stream, start}; };
    const _: () = { use millrace_broker::replication::following::{serve}; };
    const _: () = { use millrace_broker::replication::high_watermark_checkpoints::{Checkpoints, find, note, remember,
        run}; };
    const _: () = { use millrace_broker::replication::leading::{run, step_down}; };
    const _: () = { use millrace_broker::replication::node_calls::{NodeCallError, call_node}; };
    const _: () = { use millrace_broker::replication::partition_operations::{Acked, Append, Appended, Given, Isolation,
        Looked, Lookup, More, Read, Together, Wait, Waiting, append, append_if, append_marker, append_own, lookup,
        lookup_isolated, read, read_isolated, wait_for_bytes, wait_for_news}; };
    const _: () = { use millrace_broker::replication::partition_operations::append::{Acked, Append, Appended, Client,
        Origin, Wait, append, append_as, append_each, append_for, append_if, append_marker, append_own}; };
    const _: () = { use millrace_broker::replication::services::{Connector, Controller, LinuxQuic, Platform,
        ReceiveFrames, SendFrames, Stream}; };
    const _: () = { use millrace_broker::replication::slot::{Slot}; };
    const _: () = { use millrace_broker::router::{Job, Part, Router, Stopping, by_shard, run}; };
    const _: () = { use millrace_broker::scrubber::{start}; };
    const _: () = { use millrace_broker::server::{Monitoring, MonitoringError, ServeError, first_user, run}; };
    const _: () = { use millrace_broker::server::first_user::{check, from_environment}; };
    const _: () = { use millrace_broker::shard::{cleaner_stats, context, durability, install, levels, scrubber_stats,
        settings, topics, view}; };
    const _: () = { use millrace_broker::shard::cleaner_stats::{Backlog, CleanerStats}; };
    const _: () = { use millrace_broker::shard::context::{Context, Shared}; };
    const _: () = { use millrace_broker::shard::durability::{Level}; };
    const _: () = { use millrace_broker::shard::install::{Roles}; };
    const _: () = { use millrace_broker::shard::levels::{compaction_warning, describe, enabled_between, name_topics}; };
    const _: () = { use millrace_broker::shard::scrubber_stats::{ScrubberStats}; };
    const _: () = { use millrace_broker::shard::topics::{INTERNAL_TOPICS, InternalTopic, METADATA_KEY,
        METADATA_TOPIC_ID, OFFSETS, OFFSETS_TOPIC, SHARE_STATE, SHARE_STATE_TOPIC, TRANSACTIONS, TRANSACTIONS_TOPIC,
        is_internal}; };
    const _: () = { use millrace_broker::shard::view::{Resolved, View, check_epoch, registered_anew}; };
    const _: () = { use millrace_broker::share::{dead_letters, partitions, store}; };
    const _: () = { use millrace_broker::share::dead_letters::{DeadLetters, Sent, Validator}; };
    const _: () = { use millrace_broker::share::partitions::{Deliveries, Delivery, Fetch, ShareError, SharePartitions,
        Ticket, Totals}; };
    const _: () = { use millrace_broker::share::store::{Metadata, Store, TopicCreator, check_enabled}; };
    const _: () = { use millrace_broker::store::{Listing, ObjectStore, StoreError}; };
    const _: () = { use millrace_certificates::{Contents, KeyStore, Policy, PolicyError, Problem, Source, TlsFileError,
        Trust, TrustStore, explain, identity, revocation_lists, settings}; };
    const _: () = { use millrace_certificates::settings::{StoreError, key_store, source}; };
    const _: () = { use millrace_cli::{admin, command_line, exposure, offline, output, store_check, tune}; };
    const _: () = { use millrace_cli::admin::{nodes, replicas, status, upgrade}; };
    const _: () = { use millrace_cli::admin::nodes::{add, drain, remove, replace, undrain}; };
    const _: () = { use millrace_cli::admin::replicas::{ids, reassign, rebalance, set_count}; };
    const _: () = { use millrace_cli::admin::status::{Status}; };
    const _: () = { use millrace_cli::admin::upgrade::{Upgrade}; };
    const _: () = { use millrace_cli::command_line::{At, BOOTSTRAP_VARIABLE, Output, PROFILE_VARIABLE, acl, cert,
        chosen_cluster, cluster, cluster_restore, cluster_wait, config, consume, core, group, mirror, name_and_value,
        output, produce, profile, quota, support_bundle, text, topic, txn, user}; };
    const _: () = { use millrace_cli::command_line::acl::{About, Acl}; };
    const _: () = { use millrace_cli::command_line::cert::{Cert, Issue}; };
    const _: () = { use millrace_cli::command_line::cluster::{Cluster, ClusterError}; };
    const _: () = { use millrace_cli::command_line::cluster_restore::{Restore}; };
    const _: () = { use millrace_cli::command_line::cluster_wait::{Wait}; };
    const _: () = { use millrace_cli::command_line::config::{Config, Kind}; };
    const _: () = { use millrace_cli::command_line::consume::{Consume}; };
    const _: () = { use millrace_cli::command_line::core::{Core}; };
    const _: () = { use millrace_cli::command_line::group::{Group}; };
    const _: () = { use millrace_cli::command_line::mirror::{Mirror}; };
    const _: () = { use millrace_cli::command_line::output::{Output, report, show}; };
    const _: () = { use millrace_cli::command_line::produce::{Produce}; };
    const _: () = { use millrace_cli::command_line::profile::{Contents, Profile}; };
    const _: () = { use millrace_cli::command_line::quota::{Entity, Limits, Quota}; };
    const _: () = { use millrace_cli::command_line::support_bundle::{SupportBundle}; };
    const _: () = { use millrace_cli::command_line::text::{Format, TextError, unescape}; };
    const _: () = { use millrace_cli::command_line::topic::{Topic}; };
    const _: () = { use millrace_cli::command_line::txn::{Txn}; };
    const _: () = { use millrace_cli::command_line::user::{Mechanism, User}; };
    const _: () = { use millrace_cli::exposure::{examine, find_unusable}; };
    const _: () = { use millrace_cli::offline::{Log, OfflineError, Read, Stored}; };
    const _: () = { use millrace_cli::output::{Output, report, show}; };
    const _: () = { use millrace_cli::store_check::{examine}; };
    const _: () = { use millrace_cli::tune::{Tune, TuneError, TuneFailure}; };
    const _: () = { use millrace_cli_common::{at, output, properties}; };
    const _: () = { use millrace_cli_common::at::{At, BOOTSTRAP_VARIABLE, PROFILE_VARIABLE, chosen_cluster}; };
    const _: () = { use millrace_cli_common::output::{Output, report, show}; };
    const _: () = { use millrace_cli_common::properties::{name_and_value}; };
    const _: () = { use millrace_cli_records::{consume, offline, produce, text}; };
    const _: () = { use millrace_cli_records::consume::{Consume}; };
    const _: () = { use millrace_cli_records::offline::{Log, OfflineError, Read, Stored}; };
    const _: () = { use millrace_cli_records::produce::{Produce}; };
    const _: () = { use millrace_cli_records::text::{Format, TextError, unescape}; };
    const _: () = { use millrace_client::{Admin, AsyncRuntime, Blocking, Config, Consumer, ConsumerConfig, Delivery,
        Error, Glommio, Handling, Key, Lane, Metrics, ProduceError, Producer, ProducerConfig, Raw, ResponseError, Route,
        Runtime, Security, ShareConfig, ShareConsumer, Tokio, TopicName, Transport, Value, admin, assignors, consumer,
        driver, error, exactly_once, isolation, network, partitioner, producer, requests, security, share, typed}; };
    const _: () = { use millrace_client::admin::{Admin, NewTopic, OffsetSpec, Partition, Setting, Topic}; };
    const _: () = { use millrace_client::assignors::{Assignments, Assignor, Partitions, Subscription, encode,
        encode_subscription, read_assignment, read_subscription, subscription}; };
    const _: () = { use millrace_client::consumer::{Assignor, Batch, Cause, CommitId, ConsumeError, Consumer,
        ConsumerConfig, ConsumerMachine, Event, GroupMetadata, GroupProtocol, Headers, Isolation, Lag, Offsets,
        OwnedRecord, Position, Record, RefusedRecord, Reset, Seek, Stats, TopicPartition, fetch_description, share}; };
    const _: () = { use millrace_client::consumer::share::{FlushId, Lease, ShareBatch, ShareConfig, ShareConsumer,
        ShareMachine, ShareStats}; };
    const _: () = { use millrace_client::driver::{AsyncRuntime, Blocking, Driver, Glommio, Runtime, Tokio}; };
    const _: () = { use millrace_client::error::{ConsumeError, Error, Handling, ProduceError, Recovery, RefusedRecord,
        is_retriable_code}; };
    const _: () = { use millrace_client::exactly_once::{Input, Outcome, Pipeline, PipelineError, TransformError}; };
    const _: () = { use millrace_client::isolation::{Aborted, Isolation, IsolationError}; };
    const _: () = { use millrace_client::network::{Action, Broker, ConnectionId, CoordinatorKind, Endpoint, Expect,
        Lane, LocalOffer, Machine, Network, Partition, RequestId, Response, Route, Topic}; };
    const _: () = { use millrace_client::partitioner::{Partitioner, murmur2, partition_of}; };
    const _: () = { use millrace_client::producer::{Acks, Compression, Delivery, DeliveryFuture, FlushMark, Partitioner,
        ProduceError, Producer, ProducerConfig, ProducerMachine, Receipt, Record, Recovery, Status}; };
    const _: () = { use millrace_client::requests::{ClientError, Cluster, Connection, Security, Target, assignors,
        attempts, cluster, committed, connection, error, isolation, offsets, partitioner, records, security, tell,
        terminal, transactions, wire}; };
    const _: () = { use millrace_client::requests::assignors::{Assignments, Assignor, Partitions, Subscription, encode,
        encode_subscription, read_assignment, read_subscription, subscription}; };
    const _: () = { use millrace_client::requests::attempts::{Attempts, PAUSE}; };
    const _: () = { use millrace_client::requests::cluster::{Cluster, PATIENCE, is_coordinator_elsewhere}; };
    const _: () = { use millrace_client::requests::committed::{code, fetch, request}; };
    const _: () = { use millrace_client::requests::connection::{Connection, Sent}; };
    const _: () = { use millrace_client::requests::error::{ClientError, explain, is_passing}; };
    const _: () = { use millrace_client::requests::isolation::{Aborted, Isolation, IsolationError}; };
    const _: () = { use millrace_client::requests::offsets::{EARLIEST, ELECTION, LATEST, Place, PlaceError, list,
        list_within, refuse_time_as_offset, resolve, resolve_isolated}; };
    const _: () = { use millrace_client::requests::partitioner::{Partitioner, murmur2, partition_of}; };
    const _: () = { use millrace_client::requests::records::{Batch, Fetched, Limits, Record, RecordsError, encode,
        next_batch, next_batch_with_header_counts}; };
    const _: () = { use millrace_client::requests::security::{ScramMechanism, Security, Target, rustls}; };
    const _: () = { use millrace_client::requests::terminal::{escaped, tell, write}; };
    const _: () = { use millrace_client::requests::transactions::{Open, TopicPartition, abort_on_partition, describe,
        fence, hanging, list, open, owners}; };
    const _: () = { use millrace_client::requests::wire::{FETCH, PRODUCE, WireError, answer, call, connect,
        create_topic, delete_topic, fetch, leaders, produce, request, response}; };
    const _: () = { use millrace_client::security::{ScramMechanism, Security, Target, rustls}; };
    const _: () = { use millrace_client::share::{FlushId, Lease, ShareBatch, ShareConfig, ShareConsumer, ShareMachine,
        ShareStats}; };
    const _: () = { use millrace_client::typed::{Description, Encode, FINGERPRINT_HEADER, Fingerprint, LayoutId,
        Mismatch, Raw, Readable, Tombstone, Value, ValueSerializer, ValueWriter, Version, Versions}; };
    const _: () = { use millrace_cluster::{access, clocks, controller, cores, disk_watch, distance, group, lease,
        metadata, peer, raft, replica, share, transaction}; };
    const _: () = { use millrace_cluster::access::{acl, principal, quota, scram, token}; };
    const _: () = { use millrace_cluster::access::acl::{ANY, ANYONE, Acl, AclFilter, AclResolver, Acls, ArchivedAcl,
        ArchivedOperation, ArchivedPatternType, ArchivedPermission, ArchivedResourceType, CLUSTER, Decision, Operation,
        OperationResolver, PatternFilter, PatternType, PatternTypeResolver, Permission, PermissionResolver,
        ResourceType, ResourceTypeResolver, Subject, canonical_host}; };
    const _: () = { use millrace_cluster::access::principal::{Alias, MappingRules, NameError, User, distinguished_name};
        };
    const _: () = { use millrace_cluster::access::quota::{ArchivedQuotaEntity, ArchivedQuotaKey, ArchivedQuotaName,
        QuotaEntity, QuotaEntityResolver, QuotaKey, QuotaKeyResolver, QuotaName, QuotaNameResolver, Quotas}; };
    const _: () = { use millrace_cluster::access::scram::{ArchivedScramCredential, ArchivedScramMechanism,
        ClientExchange, Exchange, ITERATIONS, ScramCredential, ScramCredentialResolver, ScramError, ScramMechanism,
        ScramMechanismResolver, readable}; };
    const _: () = { use millrace_cluster::access::token::{Bearer, Expected, KeySet, TokenError, check,
        check_for_any_audience, read_message}; };
    const _: () = { use millrace_cluster::clocks::{Clocks, Now}; };
    const _: () = { use millrace_cluster::controller::{ControllerError, PARTITIONS_MAX, access, brokers,
        cluster_defaults, configs, deletions, failed_replicas, leadership, members, placement, racks, reassign, size,
        slow_disks, topics, unproven, yielding}; };
    const _: () = { use millrace_cluster::controller::access::{ACLS_MAX, CREDENTIALS_MAX, QUOTAS_MAX, create_acl,
        delete_acls, delete_credential, set_credential, set_quota}; };
    const _: () = { use millrace_cluster::controller::brokers::{IsrChange, alter_isr, alter_isr_and_slack,
        check_earlier, elect_preferred, elect_unclean, fence, incarnation, lead_anew, register, review_open_partitions,
        unregister}; };
    const _: () = { use millrace_cluster::controller::cluster_defaults::{take_part}; };
    const _: () = { use millrace_cluster::controller::configs::{COMMIT_QUORUM, DURABILITY, Operation, Registry,
        alter_incrementally, replace}; };
    const _: () = { use millrace_cluster::controller::deletions::{delete_below, keep_tombstones_from, note_cleaned}; };
    const _: () = { use millrace_cluster::controller::failed_replicas::{doubt, emptied, give_up, has_better_replica,
        make_spare, only_copies}; };
    const _: () = { use millrace_cluster::controller::leadership::{Change, MIN_INSYNC, UNCLEAN, cap_min_insync,
        min_insync, unclean_allowed}; };
    const _: () = { use millrace_cluster::controller::members::{Joining, REPLACEABLE, join, may_live, raise_level,
        rejoin, set_voter}; };
    const _: () = { use millrace_cluster::controller::placement::{Place, best_place, even_out, spread,
        spread_over_racks, substitute}; };
    const _: () = { use millrace_cluster::controller::racks::{Racks}; };
    const _: () = { use millrace_cluster::controller::reassign::{Reassignment, alter, target, widen}; };
    const _: () = { use millrace_cluster::controller::size::{BYTES_MAX, CONFIGS_BYTES_MAX, CONFIG_VALUE_MAX,
        RECORDS_MAX, Room, check, check_configs, check_value, take_part}; };
    const _: () = { use millrace_cluster::controller::slow_disks::{SLOW_DISK, brokers, hand_over, is_healthy, is_slow,
        report}; };
    const _: () = { use millrace_cluster::controller::topics::{Defaults, NewTopic, check_name, create, delete, grow}; };
    const _: () = { use millrace_cluster::controller::unproven::{Report, store}; };
    const _: () = { use millrace_cluster::controller::yielding::{Yield, elect}; };
    const _: () = { use millrace_cluster::cores::{Homes, Load, Placement, relief}; };
    const _: () = { use millrace_cluster::disk_watch::{DiskWatch, INTERVAL_MS}; };
    const _: () = { use millrace_cluster::distance::{Distance}; };
    const _: () = { use millrace_cluster::group::{Coordinator, GroupConfig, GroupError, GroupMemory, Output, ReplyId,
        assignors, classic, coordinator, member, modern, offsets, pattern, pending, records, settings}; };
    const _: () = { use millrace_cluster::group::assignors::{Assignment, Assignor, Input, Member, SIMPLE, Topic,
        assign_shared}; };
    const _: () = { use millrace_cluster::group::classic::{Group, GroupState}; };
    const _: () = { use millrace_cluster::group::coordinator::{Caller, Coordinator, GroupConfig, GroupMemory, Join,
        Joined, Output, ReplyId, Synced, TransactionRecords, revoke_heartbeat, revoke_join, revoke_sync}; };
    const _: () = { use millrace_cluster::group::member::{MEMBER_LEAST, Member, Members, Protocols, ReplyId}; };
    const _: () = { use millrace_cluster::group::modern::{AssignJob, Assigned, Assignment, GroupType, Heartbeat,
        HeartbeatError, HeartbeatResponse, HeartbeatResult, Job, MayDescribe, ModernGroup, ModernMember, Profile,
        ResolveJob, Resolved, ShareChange, ShareWork, decode_assignment}; };
    const _: () = { use millrace_cluster::group::offsets::{Committed, Offsets, TopicIds}; };
    const _: () = { use millrace_cluster::group::pattern::{PATTERN_BYTES_MAX, Pattern, PatternError}; };
    const _: () = { use millrace_cluster::group::pending::{PendingOffsets, Producer}; };
    const _: () = { use millrace_cluster::group::records::{GroupRecord, decode, group_key, group_value,
        is_repeated_offset, offset_key, offset_value, repeated_offset_value}; };
    const _: () = { use millrace_cluster::group::settings::{ConsumerSettings, DeadLetterSettings, GroupSettings,
        IsolationLevel, MigrationPolicy, OffsetReset, ShareSettings}; };
    const _: () = { use millrace_cluster::lease::{Lease, has_successor, length}; };
    const _: () = { use millrace_cluster::metadata::{ACCESS_LEVEL, Address, Broker, CLUSTER_WIDE_LEVEL,
        COMPACTION_LEVEL, CONSUMER_GROUPS_LEVEL, ClientListener, ConfigResource, DURABILITY_LEVEL, Delta, Entries,
        FEATURE_LEVELS, Facts, Image, MAJORITY_LEVEL, MIRROR_LEVEL, Member, MetadataRecord, NodeId, PINS_LEVEL,
        POINTS_LEVEL, PRESUMPTION_LEVEL, PROOF_LEVEL, PartitionImage, PartitionOf, Proposal, RECOVERY_LEVEL,
        Registration, SHARE_GROUPS_LEVEL, STAGES_LEVEL, SharedMap, Snapshot, TIERING_LEVEL, TRANSACTIONS_LEVEL,
        TopicImage, delta, entry_bytes, image, mirror, record, tier}; };
    const _: () = { use millrace_cluster::metadata::delta::{Delta}; };
    const _: () = { use millrace_cluster::metadata::image::{Broker, Entries, Image, PartitionOf, SharedMap, TopicImage,
        entry_bytes, folded}; };
    const _: () = { use millrace_cluster::metadata::mirror::{Mirrored, WriteGuard, guard, membership, of_topic}; };
    const _: () = { use millrace_cluster::metadata::record::{Address, AddressResolver, ArchivedAddress,
        ArchivedClientListener, ArchivedConfigResource, ArchivedMember, ArchivedMetadataRecord, ArchivedPartitionImage,
        ArchivedProposal, ArchivedRegistration, ArchivedSnapshot, ClientListener, ClientListenerResolver,
        ConfigResource, ConfigResourceResolver, DecodeError, Member, MemberResolver, MetadataRecord,
        MetadataRecordResolver, PartitionImage, PartitionImageResolver, Proposal, ProposalResolver, Registration,
        RegistrationResolver, Snapshot, SnapshotResolver, decode, encode}; };
    const _: () = { use millrace_cluster::metadata::tier::{ArchivedObjectId, ArchivedPart, Catalog, Catalogs,
        OBJECTS_MAX, ObjectId, ObjectIdResolver, Part, PartResolver, Role}; };
    const _: () = { use millrace_cluster::peer::{ArchivedHello, ArchivedHelloAnswer, ArchivedIntroduction,
        ArchivedStreamKind, Arrival, CALLS_VERSION, Heard, Hello, HelloAnswer, HelloAnswerResolver, HelloResolver,
        Introduction, IntroductionResolver, LOG_START_VERSION, StreamKind, StreamKindResolver, VERSIONS, arrive,
        common_version}; };
    const _: () = { use millrace_cluster::raft::{Applied, Begun, DroppedChanges, Finished, Outgoing, Quorum,
        QuorumConfig, QuorumError, found, images_in, members, quorum, records_in, storage}; };
    const _: () = { use millrace_cluster::raft::members::{node_of, raft_id}; };
    const _: () = { use millrace_cluster::raft::quorum::{Applied, Begun, DroppedChanges, DueSnapshot, Finished,
        Outgoing, PROPOSAL_BYTES_MAX, Quorum, QuorumConfig, QuorumError, WrittenSnapshot, found}; };
    const _: () = { use millrace_cluster::raft::storage::{images_in, records_in}; };
    const _: () = { use millrace_cluster::replica::{Answer, Assignment, CommitRule, IsrProposal, Leader, LogEnds, Next,
        Rebuilds, Replica, ReplicaError, Request, SequenceGapGrace, Stragglers, Timing, Verdict, Wait, call, follower,
        leader, message, rebuild, repair_call, sequence_gap_grace, state}; };
    const _: () = { use millrace_cluster::replica::call::{ArchivedCall, ArchivedCallKind, ArchivedRefusal,
        ArchivedReply, Call, CallKind, CallKindResolver, CallResolver, FRAME_MAX, PAYLOAD_MAX, Refusal, RefusalResolver,
        Reply, ReplyResolver}; };
    const _: () = { use millrace_cluster::replica::follower::{Decision, LastStatus, Log, decide, dropped_of,
        new_log_start}; };
    const _: () = { use millrace_cluster::replica::leader::{IN_FLIGHT_BYTES, IsrProposal, Leader, Next}; };
    const _: () = { use millrace_cluster::replica::message::{Answer, AnswerResolver, ArchivedAnswer,
        ArchivedFollowerStatus, ArchivedKey, ArchivedLogEnds, ArchivedOrder, ArchivedRequest, FollowerStatus,
        FollowerStatusResolver, Key, KeyResolver, LogEnds, LogEndsResolver, Order, OrderResolver, Request,
        RequestResolver, decode_request, encode_request}; };
    const _: () = { use millrace_cluster::replica::rebuild::{Rebuilds}; };
    const _: () = { use millrace_cluster::replica::repair_call::{ArchivedRepairRequest, Assembly, BATCH_BYTES, DAMAGED,
        RepairRequest, RepairRequestResolver, SOUND, encode_response}; };
    const _: () = { use millrace_cluster::replica::sequence_gap_grace::{SPAN_MS, SequenceGapGrace}; };
    const _: () = { use millrace_cluster::replica::state::{Assignment, Replica, ReplicaError, Timing}; };
    const _: () = { use millrace_cluster::share::{dead_letters, partition, state}; };
    const _: () = { use millrace_cluster::share::dead_letters::{ACCEPTS, Appended, ArchivedDeadLetterError, Cause,
        Content, DeadLetterError, DeadLetterErrorResolver, Letters, Undelivered, check_name}; };
    const _: () = { use millrace_cluster::share::partition::{AcknowledgeError, Acknowledgement, Acquired, Counts,
        Demand, Holder, Limits, RUNS_MAX, SharePartition, Supply, Verdict, Version, Waits, Write}; };
    const _: () = { use millrace_cluster::share::state::{BATCHES_MAX, Coordinator, DeliveryState, InvalidKey, ShareKey,
        StateBatch, StateError, Step, Stored, Summary, Update, calls, records}; };
    const _: () = { use millrace_cluster::share::state::calls::{Answer, AnswerResolver, ArchivedAnswer,
        ArchivedLeaderRequest, ArchivedLeaderResponse, ArchivedOperation, ArchivedRequest, ArchivedStored,
        ArchivedSummary, ArchivedUpdate, LeaderRequest, LeaderRequestResolver, LeaderResponse, LeaderResponseResolver,
        Operation, OperationResolver, Request, RequestResolver, Response, Stored, StoredResolver, Summary,
        SummaryResolver, Update, UpdateResolver}; };
    const _: () = { use millrace_cluster::share::state::records::{Change, Fields, GROUP_BYTES_MAX, decode, encode}; };
    const _: () = { use millrace_cluster::transaction::{Coordinator, Filter, IdPattern, PARTITIONS_MAX, Partitions,
        PatternError, Producer, Request, Step, Totals, Transaction, TransactionConfig, TransactionError,
        TransactionState, calls, records}; };
    const _: () = { use millrace_cluster::transaction::calls::{ArchivedEnlist, ArchivedMark, ArchivedMarked, Enlist,
        EnlistResolver, Enlisted, Mark, MarkResolver, Marked, MarkedResolver}; };
    const _: () = { use millrace_cluster::transaction::records::{EVICTIONS_ID, decode, evictions_value, key, value}; };
    const _: () = { use millrace_engine::{AppendError, BatchError, LeaderEpoch, Offset, PartitionKey, PartitionMap,
        PartitionSet, ProducerEpoch, ProducerId, ReadError, ShardId, StorageError, arena, batch, cache, checkpoint,
        checksum, collections, compaction, cow_vec, delays, disk, error, format, high_watermark_checkpoint, host, index,
        index_cache, journal, kafka_batch, late_writes, latencies, layout, log, memory_journal, pacer, paged, pool,
        record_walk, recovery, retention, salvage, scrub, segment, shard, slab, stream, sync, types}; };
    const _: () = { use millrace_engine::arena::{Arena, CHUNK, PLACED_MAX, touched}; };
    const _: () = { use millrace_engine::batch::{BATCH_ALIGN, Batch, BatchHeader, HEADER_LEN, HeaderError,
        PayloadFormat, RecordKind}; };
    const _: () = { use millrace_engine::cache::{CHUNK, ChunkKey, ReadCache}; };
    const _: () = { use millrace_engine::checkpoint::{ArchivedCheckpoint, ArchivedPartitionCheckpoint, Captured,
        Checkpoint, CheckpointResolver, Found, Name, PartitionCheckpoint, PartitionCheckpointResolver, is_there, load,
        remove_others, store}; };
    const _: () = { use millrace_engine::checksum::{append}; };
    const _: () = { use millrace_engine::collections::{arena, cow_vec, paged, slab}; };
    const _: () = { use millrace_engine::collections::arena::{Arena, CHUNK, PLACED_MAX, touched}; };
    const _: () = { use millrace_engine::collections::cow_vec::{CowVec, Iter}; };
    const _: () = { use millrace_engine::collections::paged::{PagedDeque}; };
    const _: () = { use millrace_engine::collections::slab::{Slab, Snapshot}; };
    const _: () = { use millrace_engine::compaction::{CleanError, Codecs, CompactionConfig, Need, Pass, PassReport}; };
    const _: () = { use millrace_engine::cow_vec::{CowVec, Iter}; };
    const _: () = { use millrace_engine::delays::{Delay, Delays}; };
    const _: () = { use millrace_engine::disk::{linux, sim}; };
    const _: () = { use millrace_engine::disk::linux::{DiskCounts, LinuxFile, LinuxHost}; };
    const _: () = { use millrace_engine::disk::sim::{Fault, Process, SimHost, SimRng, UNFILLED}; };
    const _: () = { use millrace_engine::error::{AppendError, BatchError, ReadError, StorageError}; };
    const _: () = { use millrace_engine::format::{batch, layout}; };
    const _: () = { use millrace_engine::format::batch::{BATCH_ALIGN, Batch, BatchHeader, HEADER_LEN, HeaderError,
        PayloadFormat, RecordKind}; };
    const _: () = { use millrace_engine::format::layout::{BLOCK, FORMAT_VERSION, Features, FileHeader, FileKind, Format,
        MAGIC, checkpoint_dir, folders, high_watermark_dir, journal_dir, logs_dir, removed_dir}; };
    const _: () = { use millrace_engine::high_watermark_checkpoint::{ArchivedHighWatermarkCheckpoint,
        HighWatermarkCheckpoint, HighWatermarkCheckpointResolver, load, store}; };
    const _: () = { use millrace_engine::host::{Host, HostFile, MemoryFile, OpenMode, aligned}; };
    const _: () = { use millrace_engine::index::{ArchivedIndexEntry, ArchivedSegmentIndex, INTERVAL, IndexEntry,
        IndexEntryResolver, SegmentIndex, SegmentIndexResolver}; };
    const _: () = { use millrace_engine::index_cache::{IndexCache}; };
    const _: () = { use millrace_engine::journal::{Entry, Group, Grown, Journal, JournalConfig, Position, Priority,
        WRITES_MAX, WriteMode, Written, format, pending_extents, replay, ring, slot_path}; };
    const _: () = { use millrace_engine::journal::format::{GroupHeader, HEADER_LEN}; };
    const _: () = { use millrace_engine::journal::pending_extents::{Resolved, resolve}; };
    const _: () = { use millrace_engine::journal::replay::{Replay, Salvaged, check_files, empty_unneeded,
        leave_out_copies, replay, salvage}; };
    const _: () = { use millrace_engine::journal::ring::{Placement, Position, Ring}; };
    const _: () = { use millrace_engine::kafka_batch::{ATTR_TRANSACTIONAL, BATCH_HEADER_LEN, BatchInfo, BatchWriter,
        Marker, NO_TIMESTAMP, NewRecord, Outcome, RecordRef, Times, base_offset, build, build_transactional,
        crc_of_checked, for_each_record, header, parse, rewrite, split, stored, with_append_time, with_max_timestamp,
        with_records}; };
    const _: () = { use millrace_engine::kafka_batch::rewrite::{Rewriter, assemble, delete_horizon, emptied, filler,
        without_transaction}; };
    const _: () = { use millrace_engine::kafka_batch::stored::{Records, StoredRecord, for_each_record, parse, records};
        };
    const _: () = { use millrace_engine::late_writes::{PAUSE, StillWritten, WAIT_MAX, Wait, open}; };
    const _: () = { use millrace_engine::latencies::{Latencies}; };
    const _: () = { use millrace_engine::layout::{BLOCK, FORMAT_VERSION, Features, FileHeader, FileKind, Format, MAGIC,
        checkpoint_dir, folders, high_watermark_dir, journal_dir, logs_dir, removed_dir}; };
    const _: () = { use millrace_engine::log::{ABORTS_PER_SEGMENT, Aborted, Cleaning, EpochCache, IN_FLIGHT, LogConfig,
        LogState, OPEN_TRANSACTIONS_MAX, OpenTransaction, ProducerEntry, ProducerStates, SegmentMeta, SequenceCheck,
        Transactions, Truncation, User, cleaning, epoch_cache, producer_state, retention, state, transactions}; };
    const _: () = { use millrace_engine::log::cleaning::{ArchivedCleaning, Cleaning, CleaningResolver}; };
    const _: () = { use millrace_engine::log::epoch_cache::{ArchivedEpochCache, ArchivedEpochStart, EpochCache,
        EpochCacheResolver, EpochStart, EpochStartResolver}; };
    const _: () = { use millrace_engine::log::producer_state::{ArchivedProducerEntry, ArchivedWrittenBatch, IN_FLIGHT,
        PRODUCERS_MAX, ProducerEntry, ProducerEntryResolver, ProducerStates, SequenceCheck, User, WINDOW, WrittenBatch,
        WrittenBatchResolver}; };
    const _: () = { use millrace_engine::log::retention::{ExpiryClock, future_timestamp, new_log_start}; };
    const _: () = { use millrace_engine::log::state::{LogConfig, LogState, Truncation}; };
    const _: () = { use millrace_engine::log::transactions::{ABORTS_PER_SEGMENT, Aborted, AbortedResolver,
        ArchivedAborted, ArchivedOpenTransaction, OPEN_TRANSACTIONS_MAX, OpenTransaction, OpenTransactionResolver,
        Transactions}; };
    const _: () = { use millrace_engine::memory_journal::{Lost, MemoryJournalConfig, format}; };
    const _: () = { use millrace_engine::memory_journal::format::{Contents, Identity, Staged, State, decode,
        entry_front, header}; };
    const _: () = { use millrace_engine::pacer::{Pacer, SharedRate}; };
    const _: () = { use millrace_engine::paged::{PagedDeque}; };
    const _: () = { use millrace_engine::pool::{Allowance, Pool}; };
    const _: () = { use millrace_engine::record_walk::{RecordWalk}; };
    const _: () = { use millrace_engine::recovery::{Recovered, check_journals, check_served, checkpoint,
        high_watermark_checkpoint, recover, salvage, store_base}; };
    const _: () = { use millrace_engine::recovery::checkpoint::{ArchivedCheckpoint, ArchivedPartitionCheckpoint,
        Captured, Checkpoint, CheckpointResolver, Found, Name, PartitionCheckpoint, PartitionCheckpointResolver,
        is_there, load, remove_others, store}; };
    const _: () = { use millrace_engine::recovery::high_watermark_checkpoint::{ArchivedHighWatermarkCheckpoint,
        HighWatermarkCheckpoint, HighWatermarkCheckpointResolver, load, store}; };
    const _: () = { use millrace_engine::recovery::salvage::{Damage, Salvage}; };
    const _: () = { use millrace_engine::retention::{ExpiryClock, future_timestamp, new_log_start}; };
    const _: () = { use millrace_engine::salvage::{Damage, Salvage}; };
    const _: () = { use millrace_engine::scrub::{DamagedSegment, RANGES_MAX, Replicas, ScrubError, SoundBatches,
        Verified}; };
    const _: () = { use millrace_engine::segment::{FileCache, Missing, Pace, SegmentFile, SharedSegment, cache, index,
        index_cache, index_path, partition_dir, runs, segment_path, topic_dir, write_run}; };
    const _: () = { use millrace_engine::segment::cache::{CHUNK, ChunkKey, ReadCache}; };
    const _: () = { use millrace_engine::segment::index::{ArchivedIndexEntry, ArchivedSegmentIndex, INTERVAL,
        IndexEntry, IndexEntryResolver, SegmentIndex, SegmentIndexResolver}; };
    const _: () = { use millrace_engine::segment::index_cache::{IndexCache}; };
    const _: () = { use millrace_engine::shard::{Appended, BytesBehind, Counters, FetchedBatch, FoundTime, Partition,
        PartitionStatus, RecordTimes, Records, Served, Shard, ShardConfig, Traffic, Waits}; };
    const _: () = { use millrace_engine::slab::{Slab, Snapshot}; };
    const _: () = { use millrace_engine::stream::{copy}; };
    const _: () = { use millrace_engine::sync::{Budget, Permit, Registration, ThresholdList, ThresholdRegistration,
        Usage, WaitList, concurrently}; };
    const _: () = { use millrace_engine::types::{ArchivedLeaderEpoch, ArchivedOffset, ArchivedShardId, BLOCK,
        LeaderEpoch, LeaderEpochResolver, NO_PRODUCER_ID, Offset, OffsetResolver, PartitionKey, PartitionMap,
        PartitionSet, ProducerEpoch, ProducerId, ShardId, ShardIdResolver, align_up}; };
    const _: () = { use millrace_layout::{DESCRIPTION_BYTES_MAX, Description, DescriptionError, FINGERPRINT_HEADER,
        HEADER, JsonError, Layout, LayoutId, Part, Shape, TOPIC, Types}; };
    const _: () = { use millrace_monitoring::{Bound, Monitor, MonitoringError, bind, browse, start}; };
    const _: () = { use millrace_monitoring::browse::{Decided, Found, Start, batches, cursor, merge, messages,
        partitions, read, read_isolated, record, sinks}; };
    const _: () = { use millrace_monitoring::browse::batches::{Batches, DECOMPRESSED_MAX, DECOMPRESSED_USUAL, Item,
        Sink, Stop, Walked}; };
    const _: () = { use millrace_monitoring::browse::cursor::{Cursor, InvalidCursor, Progress}; };
    const _: () = { use millrace_monitoring::browse::merge::{Direction, Merge, PAGE_BYTES, Rank}; };
    const _: () = { use millrace_monitoring::browse::messages::{Answer, Bounds, Entry, PARTITIONS_MAX, Place, Question,
        RECORDS_MAX, Reader, Span, Task, Walk}; };
    const _: () = { use millrace_monitoring::browse::partitions::{Led, Outline, batch_at, outlines, read}; };
    const _: () = { use millrace_monitoring::browse::record::{Format, Match, Part, Record}; };
    const _: () = { use millrace_monitoring::browse::sinks::{Before, Matches, Newest}; };
    const _: () = { use millrace_net::{address, certificates, kafka, listener, local, quic, reloaded, settings, text,
        tls, traffic}; };
    const _: () = { use millrace_net::address::{AddressError, join, of_brokers, split, split_told}; };
    const _: () = { use millrace_net::certificates::{Contents, KeyStore, Policy, PolicyError, Problem, Source,
        TlsFileError, Trust, TrustStore, explain, identity, revocation_lists, settings}; };
    const _: () = { use millrace_net::certificates::settings::{StoreError, key_store, source}; };
    const _: () = { use millrace_net::kafka::{apis, codec, compression, envelope, errors, frame, messages, versions,
        wire}; };
    const _: () = { use millrace_net::kafka::apis::{Api, EXTENSIONS, SERVED, Served, find}; };
    const _: () = { use millrace_net::kafka::codec::{Checked, ClientRequest, DecodeError, EncodeError, Encoded,
        PIECE_MIN, append_request, check, decode_response, decode_response_body, encode, encode_pieces, encode_request,
        response_body}; };
    const _: () = { use millrace_net::kafka::compression::{CompressionError, LZ4, Level, USUAL_MEMORY, Unpacker,
        Unpackers, Unpacking, compress, decompress, has_dependent_lz4_blocks, memory}; };
    const _: () = { use millrace_net::kafka::envelope::{Checked, DecodeError, Decoded, EncodeError, Encoded, PIECE_MIN,
        append_request, check, decode_response, decode_response_body, encode, encode_continued, encode_pieces,
        encode_request, response_body}; };
    const _: () = { use millrace_net::kafka::errors::{ResponseError}; };
    const _: () = { use millrace_net::kafka::frame::{FrameError, length}; };
    const _: () = { use millrace_net::kafka::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddRaftVoterRequest, AddRaftVoterResponse,
        AdminCommandRequest, AdminCommandResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
        AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, ApiRequest, ApiVersionsRequest, ApiVersionsResponse, Body,
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
        ConsumerGroupHeartbeatResponse, CreateAclsRequest, CreateAclsResponse, CreatePartitionsRequest,
        CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest, DeleteAclsResponse,
        DeleteGroupsRequest, DeleteGroupsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
        DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest, DescribeConfigsResponse,
        DescribeGroupsRequest, DescribeGroupsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
        DescribeProducersRequest, DescribeProducersResponse, DescribeQuorumRequest, DescribeQuorumResponse,
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeTopicPartitionsRequest,
        DescribeTopicPartitionsResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ElectLeadersRequest,
        ElectLeadersResponse, EndTxnRequest, EndTxnResponse, FetchRequest, FetchResponse, FindCoordinatorRequest,
        FindCoordinatorResponse, GrantCreditRequest, GrantCreditResponse, HeartbeatRequest, HeartbeatResponse,
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, InitProducerIdRequest, InitProducerIdResponse,
        JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListConfigResourcesRequest,
        ListConfigResourcesResponse, ListGroupsRequest, ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, ListTransactionsRequest,
        ListTransactionsResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest, OffsetCommitResponse,
        OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
        OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
        Request, RequestBody, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
        SaslHandshakeResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
        ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        SubscribeRequest, SubscribeResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
        TxnOffsetCommitResponse, UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
        UpdateFeaturesResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse, add_offsets_to_txn,
        add_partitions_to_txn, add_raft_voter, admin_command, alter_client_quotas, alter_configs,
        alter_partition_reassignments, alter_replica_log_dirs, alter_share_group_offsets, alter_user_scram_credentials,
        api_versions, consumer_group_describe, consumer_group_heartbeat, create_acls, create_partitions, create_topics,
        delete_acls, delete_groups, delete_records, delete_share_group_offsets, delete_topics, describe_acls,
        describe_client_quotas, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
        describe_producers, describe_quorum, describe_share_group_offsets, describe_topic_partitions,
        describe_transactions, describe_user_scram_credentials, elect_leaders, end_txn, fetch, find_coordinator,
        grant_credit, heartbeat, incremental_alter_configs, init_producer_id, join_group, leave_group,
        list_config_resources, list_groups, list_offsets, list_partition_reassignments, list_transactions, metadata,
        offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce, remove_raft_voter,
        sasl_authenticate, sasl_handshake, share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat,
        subscribe, sync_group, txn_offset_commit, unregister_broker, update_features, write_txn_markers}; };
    const _: () = { use millrace_net::kafka::messages::add_offsets_to_txn::{AddOffsetsToTxnRequest,
        AddOffsetsToTxnResponse}; };
    const _: () = { use millrace_net::kafka::messages::add_partitions_to_txn::{AddPartitionsToTxnPartitionResult,
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult};
        };
    const _: () = { use millrace_net::kafka::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse,
        Listener}; };
    const _: () = { use millrace_net::kafka::messages::admin_command::{AdminCommandRequest, AdminCommandResponse}; };
    const _: () = { use millrace_net::kafka::messages::alter_client_quotas::{AlterClientQuotasRequest,
        AlterClientQuotasResponse, AlteredEntity, AlteredEntry, EntityData, EntryData, OpData}; };
    const _: () = { use millrace_net::kafka::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResource,
        AlterConfigsResourceResponse, AlterConfigsResponse, AlterableConfig}; };
    const _: () = { use
        millrace_net::kafka::messages::alter_partition_reassignments::{AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic,
        ReassignableTopicResponse}; };
    const _: () = { use millrace_net::kafka::messages::alter_replica_log_dirs::{AlterReplicaLogDir,
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic, AlterReplicaLogDirTopicResult,
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse}; };
    const _: () = { use millrace_net::kafka::messages::alter_share_group_offsets::{AlterShareGroupOffsetsRequest,
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
        AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::alter_user_scram_credentials::{AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult, ScramCredentialDeletion,
        ScramCredentialUpsertion}; };
    const _: () = { use millrace_net::kafka::messages::api_versions::{ApiVersion, ApiVersionsRequest,
        ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey}; };
    const _: () = { use millrace_net::kafka::messages::consumer_group_describe::{Assignment,
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup, Member, TopicPartitions}; };
    const _: () = { use millrace_net::kafka::messages::consumer_group_heartbeat::{AssignedPartitions, Assignment,
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OwnedPartitions}; };
    const _: () = { use millrace_net::kafka::messages::create_acls::{AclCreation, AclCreationResult, CreateAclsRequest,
        CreateAclsResponse}; };
    const _: () = { use millrace_net::kafka::messages::create_partitions::{CreatePartitionsAssignment,
        CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult}; };
    const _: () = { use millrace_net::kafka::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic,
        CreatableTopicConfig, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};
        };
    const _: () = { use millrace_net::kafka::messages::delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult,
        DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse}; };
    const _: () = { use millrace_net::kafka::messages::delete_groups::{DeletableGroupResult, DeleteGroupsRequest,
        DeleteGroupsResponse}; };
    const _: () = { use millrace_net::kafka::messages::delete_records::{DeleteRecordsPartition,
        DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
        DeleteRecordsTopicResult}; };
    const _: () = { use millrace_net::kafka::messages::delete_share_group_offsets::{DeleteShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::delete_topics::{DeletableTopicResult, DeleteTopicState,
        DeleteTopicsRequest, DeleteTopicsResponse}; };
    const _: () = { use millrace_net::kafka::messages::describe_acls::{AclDescription, DescribeAclsRequest,
        DescribeAclsResource, DescribeAclsResponse}; };
    const _: () = { use millrace_net::kafka::messages::describe_client_quotas::{ComponentData,
        DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData, ValueData}; };
    const _: () = { use millrace_net::kafka::messages::describe_cluster::{DescribeClusterBroker, DescribeClusterRequest,
        DescribeClusterResponse}; };
    const _: () = { use millrace_net::kafka::messages::describe_configs::{DescribeConfigsRequest,
        DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
        DescribeConfigsSynonym}; };
    const _: () = { use millrace_net::kafka::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse,
        DescribedGroup, DescribedGroupMember}; };
    const _: () = { use millrace_net::kafka::messages::describe_log_dirs::{DescribableLogDirTopic,
        DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic}; };
    const _: () = { use millrace_net::kafka::messages::describe_producers::{DescribeProducersRequest,
        DescribeProducersResponse, PartitionResponse, ProducerState, TopicRequest, TopicResponse}; };
    const _: () = { use millrace_net::kafka::messages::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse,
        Listener, Node, PartitionData, QuorumPartition, QuorumTopic, ReplicaState, TopicData}; };
    const _: () = { use millrace_net::kafka::messages::describe_share_group_offsets::{DescribeShareGroupOffsetsRequest,
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
        DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
        DescribeShareGroupOffsetsResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::describe_topic_partitions::{Cursor,
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
        DescribeTopicPartitionsResponseTopic, TopicRequest}; };
    const _: () = { use millrace_net::kafka::messages::describe_transactions::{DescribeTransactionsRequest,
        DescribeTransactionsResponse, TopicData, TransactionState}; };
    const _: () = { use millrace_net::kafka::messages::describe_user_scram_credentials::{CredentialInfo,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
        UserName}; };
    const _: () = { use millrace_net::kafka::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse,
        PartitionResult, ReplicaElectionResult, TopicPartitions}; };
    const _: () = { use millrace_net::kafka::messages::end_txn::{EndTxnRequest, EndTxnResponse}; };
    const _: () = { use millrace_net::kafka::messages::fetch::{AbortedTransaction, EpochEndOffset, FetchPartition,
        FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint,
        PartitionData, ReplicaState, SnapshotId}; };
    const _: () = { use millrace_net::kafka::messages::find_coordinator::{Coordinator, FindCoordinatorRequest,
        FindCoordinatorResponse}; };
    const _: () = { use millrace_net::kafka::messages::grant_credit::{GrantCreditRequest, GrantCreditResponse}; };
    const _: () = { use millrace_net::kafka::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse}; };
    const _: () = { use millrace_net::kafka::messages::incremental_alter_configs::{AlterConfigsResource,
        AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
        };
    const _: () = { use millrace_net::kafka::messages::init_producer_id::{InitProducerIdRequest,
        InitProducerIdResponse}; };
    const _: () = { use millrace_net::kafka::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol,
        JoinGroupResponse, JoinGroupResponseMember}; };
    const _: () = { use millrace_net::kafka::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse,
        MemberIdentity, MemberResponse}; };
    const _: () = { use millrace_net::kafka::messages::list_config_resources::{ConfigResource,
        ListConfigResourcesRequest, ListConfigResourcesResponse}; };
    const _: () = { use millrace_net::kafka::messages::list_groups::{ListGroupsRequest, ListGroupsResponse,
        ListedGroup}; };
    const _: () = { use millrace_net::kafka::messages::list_offsets::{ListOffsetsPartition,
        ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
        ListOffsetsTopicResponse}; };
    const _: () = { use millrace_net::kafka::messages::list_partition_reassignments::{ListPartitionReassignmentsRequest,
        ListPartitionReassignmentsResponse, ListPartitionReassignmentsTopics, OngoingPartitionReassignment,
        OngoingTopicReassignment}; };
    const _: () = { use millrace_net::kafka::messages::list_transactions::{ListTransactionsRequest,
        ListTransactionsResponse, TransactionState}; };
    const _: () = { use millrace_net::kafka::messages::metadata::{MetadataRequest, MetadataRequestTopic,
        MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::offset_commit::{OffsetCommitRequest,
        OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
        OffsetCommitResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::offset_delete::{OffsetDeleteRequest,
        OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse, OffsetDeleteResponsePartition,
        OffsetDeleteResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup,
        OffsetFetchRequestTopic, OffsetFetchRequestTopics, OffsetFetchResponse, OffsetFetchResponseGroup,
        OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
        OffsetFetchResponseTopics}; };
    const _: () = { use millrace_net::kafka::messages::offset_for_leader_epoch::{EpochEndOffset,
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
        OffsetForLeaderTopicResult}; };
    const _: () = { use millrace_net::kafka::messages::produce::{BatchIndexAndErrorMessage, LeaderIdAndEpoch,
        NodeEndpoint, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
        TopicProduceResponse}; };
    const _: () = { use millrace_net::kafka::messages::remove_raft_voter::{RemoveRaftVoterRequest,
        RemoveRaftVoterResponse}; };
    const _: () = { use millrace_net::kafka::messages::sasl_authenticate::{SaslAuthenticateRequest,
        SaslAuthenticateResponse}; };
    const _: () = { use millrace_net::kafka::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse}; };
    const _: () = { use millrace_net::kafka::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic,
        AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeRequest,
        ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse}; };
    const _: () = { use millrace_net::kafka::messages::share_fetch::{AcknowledgementBatch, AcquiredRecords,
        FetchPartition, FetchTopic, ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest,
        ShareFetchResponse, ShareFetchableTopicResponse}; };
    const _: () = { use millrace_net::kafka::messages::share_group_describe::{Assignment, DescribedGroup, Member,
        ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicPartitions}; };
    const _: () = { use millrace_net::kafka::messages::share_group_heartbeat::{Assignment, ShareGroupHeartbeatRequest,
        ShareGroupHeartbeatResponse, TopicPartitions}; };
    const _: () = { use millrace_net::kafka::messages::subscribe::{SubscribeRequest, SubscribeResponse}; };
    const _: () = { use millrace_net::kafka::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment,
        SyncGroupResponse}; };
    const _: () = { use millrace_net::kafka::messages::txn_offset_commit::{TxnOffsetCommitRequest,
        TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic}; };
    const _: () = { use millrace_net::kafka::messages::unregister_broker::{UnregisterBrokerRequest,
        UnregisterBrokerResponse}; };
    const _: () = { use millrace_net::kafka::messages::update_features::{FeatureUpdateKey, UpdatableFeatureResult,
        UpdateFeaturesRequest, UpdateFeaturesResponse}; };
    const _: () = { use millrace_net::kafka::messages::write_txn_markers::{WritableTxnMarker,
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic, WritableTxnMarkerTopicResult,
        WriteTxnMarkersRequest, WriteTxnMarkersResponse}; };
    const _: () = { use millrace_net::kafka::versions::{ApiKey, EXTENSIONS, SERVED, Served, find}; };
    const _: () = { use millrace_net::kafka::wire::{Continuations, ELEMENTS_MAX, ReadError, Reader, STRING_MAX, Wire,
        WriteError, Writer}; };
    const _: () = { use millrace_net::listener::{FrameReader, Incoming, Listener, Writer, bind, listen, reserve, split,
        split_ring}; };
    const _: () = { use millrace_net::local::{SharedRing, SocketFile, SocketFileError}; };
    const _: () = { use millrace_net::quic::{Connection, Credentials, Endpoint, FrameReceiver, FrameSender, Handshake,
        LinkError, PathStats, SOCKET_BUFFER, bind, endpoint, stream, tls}; };
    const _: () = { use millrace_net::quic::endpoint::{Connection, Endpoint, Handshake, LinkError, PathStats,
        SOCKET_BUFFER, bind}; };
    const _: () = { use millrace_net::quic::stream::{FrameReceiver, FrameSender}; };
    const _: () = { use millrace_net::quic::tls::{Credentials, TlsError, node_name}; };
    const _: () = { use millrace_net::reloaded::{Reloaded}; };
    const _: () = { use millrace_net::settings::{jaas, properties, restrictions, stores}; };
    const _: () = { use millrace_net::settings::jaas::{JaasError, LoginModule, read}; };
    const _: () = { use millrace_net::settings::properties::{BadEscape, Line, read, read_file}; };
    const _: () = { use millrace_net::settings::restrictions::{NO_LOGIN, OF_BOTH, Restriction, check, check_client}; };
    const _: () = { use millrace_net::settings::stores::{StoreError, key_store, source}; };
    const _: () = { use millrace_net::text::{FILE_BYTES_MAX, Secret, decode, first_line, read_file}; };
    const _: () = { use millrace_net::tls::{ClientAuth, TlsAcceptor, TlsFileError, TlsFiles, TlsSession, TlsSettings,
        accept, chain, keystore, private_key, roots}; };
    const _: () = { use millrace_net::traffic::{Traffic}; };
    const _: () = { use millrace_records::{BatchError, Marker, Outcome, Record, checksum, fetched, kafka_batch,
        record_walk, rewrite, stored, writer}; };
    const _: () = { use millrace_records::checksum::{append}; };
    const _: () = { use millrace_records::fetched::{for_each_value, next_offset, read_record, take_batch}; };
    const _: () = { use millrace_records::kafka_batch::{ATTR_TRANSACTIONAL, BATCH_HEADER_LEN, BatchInfo, NO_TIMESTAMP,
        RecordRef, Times, base_offset, crc_of_checked, for_each_record, header, parse, split, with_append_time,
        with_max_timestamp, with_records}; };
    const _: () = { use millrace_records::record_walk::{RecordWalk}; };
    const _: () = { use millrace_records::rewrite::{Rewriter, assemble, delete_horizon, emptied, filler,
        without_transaction}; };
    const _: () = { use millrace_records::stored::{Records, StoredRecord, for_each_record, parse, records}; };
    const _: () = { use millrace_records::writer::{BatchWriter, Envelope, NO_PRODUCER, NewRecord, append_in_place,
        append_with_headers, build, build_transactional, copy_records, encode, put_header}; };
    const _: () = { use millrace_ring::{LocalError, MEMORY_BYTES, RING_BYTES, Ring, Spinner, greeting}; };
    const _: () = { use millrace_ring::greeting::{HELLO_BYTES, Hello, Proof, Ticket, boot_id, is_socket_path,
        receive_welcome, send_welcome, socket_name}; };
    const _: () = { use millrace_runtime::{AlignedBuffer, Builder, IoDriver, Reactor, Refusal, Sleep, Task, Watch,
        block_on, busy, fs, net, set_of, sleep, spawn, spawn_background, spawn_blocking, spawn_disk_call, spawn_urgent,
        turn_time, writers, yield_now}; };
    const _: () = { use millrace_runtime::fs::{File}; };
    const _: () = { use millrace_runtime::net::{Readiness, TcpListener, TcpStream, UnixStream, accept, set_keepalive};
        };
    const _: () = { use millrace_runtime::writers::{is_marked_by_another, is_open_for_writing, mark}; };
    const _: () = { use millrace_scram::{ArchivedScramCredential, ArchivedScramMechanism, ClientExchange, Exchange,
        ITERATIONS, ScramCredential, ScramCredentialResolver, ScramError, ScramMechanism, ScramMechanismResolver,
        readable}; };
    const _: () = { use millrace_values::{Cache, Decoder, Framed, Loaded, Part, SchemaError, SchemaId, Subject, TypeId,
        ValueError, ValueType, limits, load, load_in}; };
    const _: () = { use millrace_values::limits::{NAME_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX,
        SCHEMA_MEMORY_MAX, VALUE_DEPTH_MAX}; };
    const _: () = { use millrace_wire::{address, kafka, settings, text}; };
    const _: () = { use millrace_wire::address::{AddressError, join, of_brokers, split, split_told}; };
    const _: () = { use millrace_wire::kafka::{apis, codec, compression, envelope, errors, frame, messages, versions,
        wire}; };
    const _: () = { use millrace_wire::kafka::apis::{Api, EXTENSIONS, SERVED, Served, find}; };
    const _: () = { use millrace_wire::kafka::codec::{Checked, ClientRequest, DecodeError, EncodeError, Encoded,
        PIECE_MIN, append_request, check, decode_response, decode_response_body, encode, encode_pieces, encode_request,
        response_body}; };
    const _: () = { use millrace_wire::kafka::compression::{CompressionError, LZ4, Level, USUAL_MEMORY, Unpacker,
        Unpackers, Unpacking, compress, decompress, has_dependent_lz4_blocks, memory}; };
    const _: () = { use millrace_wire::kafka::envelope::{Checked, DecodeError, Decoded, EncodeError, Encoded, PIECE_MIN,
        append_request, check, decode_response, decode_response_body, encode, encode_continued, encode_pieces,
        encode_request, response_body}; };
    const _: () = { use millrace_wire::kafka::errors::{ResponseError}; };
    const _: () = { use millrace_wire::kafka::frame::{FrameError, length}; };
    const _: () = { use millrace_wire::kafka::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddRaftVoterRequest, AddRaftVoterResponse,
        AdminCommandRequest, AdminCommandResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
        AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, ApiRequest, ApiVersionsRequest, ApiVersionsResponse, Body,
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
        ConsumerGroupHeartbeatResponse, CreateAclsRequest, CreateAclsResponse, CreatePartitionsRequest,
        CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest, DeleteAclsResponse,
        DeleteGroupsRequest, DeleteGroupsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
        DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest, DescribeConfigsResponse,
        DescribeGroupsRequest, DescribeGroupsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
        DescribeProducersRequest, DescribeProducersResponse, DescribeQuorumRequest, DescribeQuorumResponse,
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeTopicPartitionsRequest,
        DescribeTopicPartitionsResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ElectLeadersRequest,
        ElectLeadersResponse, EndTxnRequest, EndTxnResponse, FetchRequest, FetchResponse, FindCoordinatorRequest,
        FindCoordinatorResponse, GrantCreditRequest, GrantCreditResponse, HeartbeatRequest, HeartbeatResponse,
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, InitProducerIdRequest, InitProducerIdResponse,
        JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListConfigResourcesRequest,
        ListConfigResourcesResponse, ListGroupsRequest, ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, ListTransactionsRequest,
        ListTransactionsResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest, OffsetCommitResponse,
        OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
        OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
        Request, RequestBody, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
        SaslHandshakeResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
        ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        SubscribeRequest, SubscribeResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
        TxnOffsetCommitResponse, UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
        UpdateFeaturesResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse, add_offsets_to_txn,
        add_partitions_to_txn, add_raft_voter, admin_command, alter_client_quotas, alter_configs,
        alter_partition_reassignments, alter_replica_log_dirs, alter_share_group_offsets, alter_user_scram_credentials,
        api_versions, consumer_group_describe, consumer_group_heartbeat, create_acls, create_partitions, create_topics,
        delete_acls, delete_groups, delete_records, delete_share_group_offsets, delete_topics, describe_acls,
        describe_client_quotas, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
        describe_producers, describe_quorum, describe_share_group_offsets, describe_topic_partitions,
        describe_transactions, describe_user_scram_credentials, elect_leaders, end_txn, fetch, find_coordinator,
        grant_credit, heartbeat, incremental_alter_configs, init_producer_id, join_group, leave_group,
        list_config_resources, list_groups, list_offsets, list_partition_reassignments, list_transactions, metadata,
        offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce, remove_raft_voter,
        sasl_authenticate, sasl_handshake, share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat,
        subscribe, sync_group, txn_offset_commit, unregister_broker, update_features, write_txn_markers}; };
    const _: () = { use millrace_wire::kafka::messages::add_offsets_to_txn::{AddOffsetsToTxnRequest,
        AddOffsetsToTxnResponse}; };
    const _: () = { use millrace_wire::kafka::messages::add_partitions_to_txn::{AddPartitionsToTxnPartitionResult,
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult};
        };
    const _: () = { use millrace_wire::kafka::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse,
        Listener}; };
    const _: () = { use millrace_wire::kafka::messages::admin_command::{AdminCommandRequest, AdminCommandResponse}; };
    const _: () = { use millrace_wire::kafka::messages::alter_client_quotas::{AlterClientQuotasRequest,
        AlterClientQuotasResponse, AlteredEntity, AlteredEntry, EntityData, EntryData, OpData}; };
    const _: () = { use millrace_wire::kafka::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResource,
        AlterConfigsResourceResponse, AlterConfigsResponse, AlterableConfig}; };
    const _: () = { use
        millrace_wire::kafka::messages::alter_partition_reassignments::{AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic,
        ReassignableTopicResponse}; };
    const _: () = { use millrace_wire::kafka::messages::alter_replica_log_dirs::{AlterReplicaLogDir,
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic, AlterReplicaLogDirTopicResult,
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse}; };
    const _: () = { use millrace_wire::kafka::messages::alter_share_group_offsets::{AlterShareGroupOffsetsRequest,
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
        AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::alter_user_scram_credentials::{AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult, ScramCredentialDeletion,
        ScramCredentialUpsertion}; };
    const _: () = { use millrace_wire::kafka::messages::api_versions::{ApiVersion, ApiVersionsRequest,
        ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey}; };
    const _: () = { use millrace_wire::kafka::messages::consumer_group_describe::{Assignment,
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup, Member, TopicPartitions}; };
    const _: () = { use millrace_wire::kafka::messages::consumer_group_heartbeat::{AssignedPartitions, Assignment,
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OwnedPartitions}; };
    const _: () = { use millrace_wire::kafka::messages::create_acls::{AclCreation, AclCreationResult, CreateAclsRequest,
        CreateAclsResponse}; };
    const _: () = { use millrace_wire::kafka::messages::create_partitions::{CreatePartitionsAssignment,
        CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult}; };
    const _: () = { use millrace_wire::kafka::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic,
        CreatableTopicConfig, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse};
        };
    const _: () = { use millrace_wire::kafka::messages::delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult,
        DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse}; };
    const _: () = { use millrace_wire::kafka::messages::delete_groups::{DeletableGroupResult, DeleteGroupsRequest,
        DeleteGroupsResponse}; };
    const _: () = { use millrace_wire::kafka::messages::delete_records::{DeleteRecordsPartition,
        DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
        DeleteRecordsTopicResult}; };
    const _: () = { use millrace_wire::kafka::messages::delete_share_group_offsets::{DeleteShareGroupOffsetsRequest,
        DeleteShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::delete_topics::{DeletableTopicResult, DeleteTopicState,
        DeleteTopicsRequest, DeleteTopicsResponse}; };
    const _: () = { use millrace_wire::kafka::messages::describe_acls::{AclDescription, DescribeAclsRequest,
        DescribeAclsResource, DescribeAclsResponse}; };
    const _: () = { use millrace_wire::kafka::messages::describe_client_quotas::{ComponentData,
        DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData, ValueData}; };
    const _: () = { use millrace_wire::kafka::messages::describe_cluster::{DescribeClusterBroker,
        DescribeClusterRequest, DescribeClusterResponse}; };
    const _: () = { use millrace_wire::kafka::messages::describe_configs::{DescribeConfigsRequest,
        DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
        DescribeConfigsSynonym}; };
    const _: () = { use millrace_wire::kafka::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse,
        DescribedGroup, DescribedGroupMember}; };
    const _: () = { use millrace_wire::kafka::messages::describe_log_dirs::{DescribableLogDirTopic,
        DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic}; };
    const _: () = { use millrace_wire::kafka::messages::describe_producers::{DescribeProducersRequest,
        DescribeProducersResponse, PartitionResponse, ProducerState, TopicRequest, TopicResponse}; };
    const _: () = { use millrace_wire::kafka::messages::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse,
        Listener, Node, PartitionData, QuorumPartition, QuorumTopic, ReplicaState, TopicData}; };
    const _: () = { use millrace_wire::kafka::messages::describe_share_group_offsets::{DescribeShareGroupOffsetsRequest,
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
        DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
        DescribeShareGroupOffsetsResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::describe_topic_partitions::{Cursor,
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
        DescribeTopicPartitionsResponseTopic, TopicRequest}; };
    const _: () = { use millrace_wire::kafka::messages::describe_transactions::{DescribeTransactionsRequest,
        DescribeTransactionsResponse, TopicData, TransactionState}; };
    const _: () = { use millrace_wire::kafka::messages::describe_user_scram_credentials::{CredentialInfo,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
        UserName}; };
    const _: () = { use millrace_wire::kafka::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse,
        PartitionResult, ReplicaElectionResult, TopicPartitions}; };
    const _: () = { use millrace_wire::kafka::messages::end_txn::{EndTxnRequest, EndTxnResponse}; };
    const _: () = { use millrace_wire::kafka::messages::fetch::{AbortedTransaction, EpochEndOffset, FetchPartition,
        FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint,
        PartitionData, ReplicaState, SnapshotId}; };
    const _: () = { use millrace_wire::kafka::messages::find_coordinator::{Coordinator, FindCoordinatorRequest,
        FindCoordinatorResponse}; };
    const _: () = { use millrace_wire::kafka::messages::grant_credit::{GrantCreditRequest, GrantCreditResponse}; };
    const _: () = { use millrace_wire::kafka::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse}; };
    const _: () = { use millrace_wire::kafka::messages::incremental_alter_configs::{AlterConfigsResource,
        AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
        };
    const _: () = { use millrace_wire::kafka::messages::init_producer_id::{InitProducerIdRequest,
        InitProducerIdResponse}; };
    const _: () = { use millrace_wire::kafka::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol,
        JoinGroupResponse, JoinGroupResponseMember}; };
    const _: () = { use millrace_wire::kafka::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse,
        MemberIdentity, MemberResponse}; };
    const _: () = { use millrace_wire::kafka::messages::list_config_resources::{ConfigResource,
        ListConfigResourcesRequest, ListConfigResourcesResponse}; };
    const _: () = { use millrace_wire::kafka::messages::list_groups::{ListGroupsRequest, ListGroupsResponse,
        ListedGroup}; };
    const _: () = { use millrace_wire::kafka::messages::list_offsets::{ListOffsetsPartition,
        ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
        ListOffsetsTopicResponse}; };
    const _: () = { use
        millrace_wire::kafka::messages::list_partition_reassignments::{ListPartitionReassignmentsRequest,
        ListPartitionReassignmentsResponse, ListPartitionReassignmentsTopics, OngoingPartitionReassignment,
        OngoingTopicReassignment}; };
    const _: () = { use millrace_wire::kafka::messages::list_transactions::{ListTransactionsRequest,
        ListTransactionsResponse, TransactionState}; };
    const _: () = { use millrace_wire::kafka::messages::metadata::{MetadataRequest, MetadataRequestTopic,
        MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::offset_commit::{OffsetCommitRequest,
        OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
        OffsetCommitResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::offset_delete::{OffsetDeleteRequest,
        OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse, OffsetDeleteResponsePartition,
        OffsetDeleteResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup,
        OffsetFetchRequestTopic, OffsetFetchRequestTopics, OffsetFetchResponse, OffsetFetchResponseGroup,
        OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
        OffsetFetchResponseTopics}; };
    const _: () = { use millrace_wire::kafka::messages::offset_for_leader_epoch::{EpochEndOffset,
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic,
        OffsetForLeaderTopicResult}; };
    const _: () = { use millrace_wire::kafka::messages::produce::{BatchIndexAndErrorMessage, LeaderIdAndEpoch,
        NodeEndpoint, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
        TopicProduceResponse}; };
    const _: () = { use millrace_wire::kafka::messages::remove_raft_voter::{RemoveRaftVoterRequest,
        RemoveRaftVoterResponse}; };
    const _: () = { use millrace_wire::kafka::messages::sasl_authenticate::{SaslAuthenticateRequest,
        SaslAuthenticateResponse}; };
    const _: () = { use millrace_wire::kafka::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
        };
    const _: () = { use millrace_wire::kafka::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic,
        AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeRequest,
        ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse}; };
    const _: () = { use millrace_wire::kafka::messages::share_fetch::{AcknowledgementBatch, AcquiredRecords,
        FetchPartition, FetchTopic, ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest,
        ShareFetchResponse, ShareFetchableTopicResponse}; };
    const _: () = { use millrace_wire::kafka::messages::share_group_describe::{Assignment, DescribedGroup, Member,
        ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicPartitions}; };
    const _: () = { use millrace_wire::kafka::messages::share_group_heartbeat::{Assignment, ShareGroupHeartbeatRequest,
        ShareGroupHeartbeatResponse, TopicPartitions}; };
    const _: () = { use millrace_wire::kafka::messages::subscribe::{SubscribeRequest, SubscribeResponse}; };
    const _: () = { use millrace_wire::kafka::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment,
        SyncGroupResponse}; };
    const _: () = { use millrace_wire::kafka::messages::txn_offset_commit::{TxnOffsetCommitRequest,
        TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic}; };
    const _: () = { use millrace_wire::kafka::messages::unregister_broker::{UnregisterBrokerRequest,
        UnregisterBrokerResponse}; };
    const _: () = { use millrace_wire::kafka::messages::update_features::{FeatureUpdateKey, UpdatableFeatureResult,
        UpdateFeaturesRequest, UpdateFeaturesResponse}; };
    const _: () = { use millrace_wire::kafka::messages::write_txn_markers::{WritableTxnMarker,
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic, WritableTxnMarkerTopicResult,
        WriteTxnMarkersRequest, WriteTxnMarkersResponse}; };
    const _: () = { use millrace_wire::kafka::versions::{ApiKey, EXTENSIONS, SERVED, Served, find}; };
    const _: () = { use millrace_wire::kafka::wire::{Continuations, ELEMENTS_MAX, ReadError, Reader, STRING_MAX, Wire,
        WriteError, Writer}; };
    const _: () = { use millrace_wire::settings::{jaas, properties, restrictions}; };
    const _: () = { use millrace_wire::settings::jaas::{JaasError, LoginModule, read}; };
    const _: () = { use millrace_wire::settings::properties::{BadEscape, Line, read, read_file}; };
    const _: () = { use millrace_wire::settings::restrictions::{NO_LOGIN, OF_BOTH, Restriction, check, check_client}; };
    const _: () = { use millrace_wire::text::{FILE_BYTES_MAX, Secret, decode, first_line, read_file}; };
}
