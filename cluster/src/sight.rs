//! Lets commands and the console filter a report by the same ACLs.

use crate::access::acl::{CLUSTER, Operation, ResourceType};

/// The rights of whoever is shown a report.
pub trait Sight {
    fn allows(&self, wanted: Operation, resource: ResourceType, name: &str) -> bool;

    fn sees_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, ResourceType::Topic, name)
    }

    fn sees_group(&self, id: &str) -> bool {
        self.allows(Operation::Describe, ResourceType::Group, id)
    }

    fn sees_cluster(&self, wanted: Operation) -> bool {
        self.allows(wanted, ResourceType::Cluster, CLUSTER)
    }
}
