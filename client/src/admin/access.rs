//! User and ACL management. Requires Trireme, or RocketMQ 5.3 or later.

use protocol::command::access::{AclInfo, AclRequest, DeleteAcl, ListAcls, ListUsers, UserInfo, UserRequest};
use protocol::{Command, Header, RequestCode as code, json};

use super::{Admin, parse_body};
use crate::error::ClientError;

impl Admin {
    /// Creates a user in one broker group.
    ///
    /// # Errors
    /// Fails with code 16 if the user already exists.
    pub async fn create_user_at(&self, addr: &str, user: &UserInfo) -> Result<(), ClientError> {
        self.user_call(addr, code::AUTH_CREATE_USER, user).await
    }

    /// Updates the given fields of a user in one broker group.
    ///
    /// # Errors
    /// Fails with code 16 if the user does not exist.
    pub async fn update_user_at(&self, addr: &str, user: &UserInfo) -> Result<(), ClientError> {
        self.user_call(addr, code::AUTH_UPDATE_USER, user).await
    }

    async fn user_call(&self, addr: &str, code: i32, user: &UserInfo) -> Result<(), ClientError> {
        let header = UserRequest { username: user.username.clone() };
        let request = Command::request(code).with_header(&header).with_body(user.to_bytes());
        self.call(addr, request).await.map(drop)
    }

    /// Deletes a user and its ACL from one broker group.
    ///
    /// # Errors
    /// Fails if the node rejects the request. Deleting an unknown user succeeds.
    pub async fn delete_user_at(&self, addr: &str, name: &str) -> Result<(), ClientError> {
        let header = UserRequest { username: Some(name.to_owned()) };
        self.call_with(addr, code::AUTH_DELETE_USER, &header).await.map(drop)
    }

    /// Returns a user, or `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn user_at(&self, addr: &str, name: &str) -> Result<Option<UserInfo>, ClientError> {
        let header = UserRequest { username: Some(name.to_owned()) };
        self.get_optional(addr, code::AUTH_GET_USER, &header, UserInfo::read).await
    }

    /// Lists the users whose names contain `filter`.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn users_at(&self, addr: &str, filter: &str) -> Result<Vec<UserInfo>, ClientError> {
        let header = ListUsers { filter: Some(filter.to_owned()) };
        Ok(self
            .get_optional(addr, code::AUTH_LIST_USER, &header, json::from_slice)
            .await?
            .unwrap_or_default())
    }

    /// Sets ACL entries for a user in one broker group. Entries for other resources are unchanged.
    ///
    /// # Errors
    /// Fails with code 16 if the user does not exist or an entry is invalid.
    pub async fn set_acl_at(&self, addr: &str, acl: &AclInfo) -> Result<(), ClientError> {
        let header = AclRequest { subject: acl.subject.clone() };
        let request = Command::request(code::AUTH_CREATE_ACL).with_header(&header).with_body(acl.to_bytes());
        self.call(addr, request).await.map(drop)
    }

    /// Deletes the ACL entry of `subject` (`User:name`) for `resource`, or all of its entries if `resource`
    /// is `None`.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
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

    /// Returns the ACL of `subject` (`User:name`), if it has one.
    ///
    /// # Errors
    /// Fails with code 16 if the user does not exist.
    pub async fn acl_at(&self, addr: &str, subject: &str) -> Result<Option<AclInfo>, ClientError> {
        let header = AclRequest { subject: Some(subject.to_owned()) };
        self.get_optional(addr, code::AUTH_GET_ACL, &header, AclInfo::read).await
    }

    /// Lists the ACLs whose subject and resource contain the given strings.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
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

    /// Sends a query whose response has an empty body if nothing was found.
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
