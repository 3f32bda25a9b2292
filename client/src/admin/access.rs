//! Users, and what is allowed to them. Brokers from RocketMQ 5.3 on.

use protocol::command::access::{AclInfo, AclRequest, DeleteAcl, ListAcls, ListUsers, UserInfo, UserRequest};
use protocol::{Command, Header, RequestCode as code, json};

use super::{Admin, parse_body};
use crate::error::ClientError;

impl Admin {
    /// Makes a user in one broker group.
    ///
    /// # Errors
    /// If the node refuses: code 16 if there is another one of that name.
    pub async fn create_user_at(&self, addr: &str, user: &UserInfo) -> Result<(), ClientError> {
        self.user_call(addr, code::AUTH_CREATE_USER, user).await
    }

    /// Changes what is given of a user in one broker group.
    ///
    /// # Errors
    /// If the node refuses: code 16 if there is no such user.
    pub async fn update_user_at(&self, addr: &str, user: &UserInfo) -> Result<(), ClientError> {
        self.user_call(addr, code::AUTH_UPDATE_USER, user).await
    }

    async fn user_call(&self, addr: &str, code: i32, user: &UserInfo) -> Result<(), ClientError> {
        let header = UserRequest { username: user.username.clone() };
        let request = Command::request(code).with_header(&header).with_body(user.to_bytes());
        self.call(addr, request).await.map(drop)
    }

    /// Removes a user from one broker group, with what is allowed to it.
    ///
    /// # Errors
    /// If the node refuses. A user that is not there is no error.
    pub async fn delete_user_at(&self, addr: &str, name: &str) -> Result<(), ClientError> {
        let header = UserRequest { username: Some(name.to_owned()) };
        self.call_with(addr, code::AUTH_DELETE_USER, &header).await.map(drop)
    }

    /// One user of a broker group, if it is there.
    ///
    /// # Errors
    /// If the node refuses.
    pub async fn user_at(&self, addr: &str, name: &str) -> Result<Option<UserInfo>, ClientError> {
        let header = UserRequest { username: Some(name.to_owned()) };
        self.get_optional(addr, code::AUTH_GET_USER, &header, UserInfo::read).await
    }

    /// The users of a broker group whose names contain `filter`.
    ///
    /// # Errors
    /// If the node refuses.
    pub async fn users_at(&self, addr: &str, filter: &str) -> Result<Vec<UserInfo>, ClientError> {
        let header = ListUsers { filter: Some(filter.to_owned()) };
        Ok(self
            .get_optional(addr, code::AUTH_LIST_USER, &header, json::from_slice)
            .await?
            .unwrap_or_default())
    }

    /// Sets what is allowed to a user in one broker group. What is set about other resources stays.
    ///
    /// # Errors
    /// If the node refuses: code 16 if there is no such user, or an entry is wrong.
    pub async fn set_acl_at(&self, addr: &str, acl: &AclInfo) -> Result<(), ClientError> {
        let header = AclRequest { subject: acl.subject.clone() };
        let request = Command::request(code::AUTH_CREATE_ACL).with_header(&header).with_body(acl.to_bytes());
        self.call(addr, request).await.map(drop)
    }

    /// Removes what is set about a resource for a user, `User:name`; about all of them without one.
    ///
    /// # Errors
    /// If the node refuses.
    pub async fn delete_acl_at(
        &self,
        addr: &str,
        subject: &str,
        resource: Option<&str>,
    ) -> Result<(), ClientError> {
        let header = DeleteAcl {
            subject: Some(subject.to_owned()),
            policy_type: None,
            resource: resource.map(str::to_owned),
        };
        self.call_with(addr, code::AUTH_DELETE_ACL, &header).await.map(drop)
    }

    /// What is allowed to a user, `User:name`, if anything is.
    ///
    /// # Errors
    /// If the node refuses: code 16 if there is no such user.
    pub async fn acl_at(&self, addr: &str, subject: &str) -> Result<Option<AclInfo>, ClientError> {
        let header = AclRequest { subject: Some(subject.to_owned()) };
        self.get_optional(addr, code::AUTH_GET_ACL, &header, AclInfo::read).await
    }

    /// What is allowed to users, where subject and resource contain these texts.
    ///
    /// # Errors
    /// If the node refuses.
    pub async fn acls_at(
        &self,
        addr: &str,
        subject: &str,
        resource: &str,
    ) -> Result<Vec<AclInfo>, ClientError> {
        let header =
            ListAcls { subject_filter: Some(subject.to_owned()), resource_filter: Some(resource.to_owned()) };
        Ok(self.get_optional(addr, code::AUTH_LIST_ACL, &header, json::from_slice).await?.unwrap_or_default())
    }

    /// Reads an answer that has no body where there is nothing.
    async fn get_optional<T>(
        &self,
        addr: &str,
        code: i32,
        header: &impl Header,
        read: impl FnOnce(&[u8]) -> Result<T, json::JsonError>,
    ) -> Result<Option<T>, ClientError> {
        let response = self.call_with(addr, code, header).await?;
        if response.body.is_empty() { Ok(None) } else { parse_body(addr, code, &response, read).map(Some) }
    }
}
