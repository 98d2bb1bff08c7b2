//! The pages of groups, made from the copies that their coordinators send.

mod all;
mod lag;
mod one;

pub(super) use self::{all::list, one::describe};
