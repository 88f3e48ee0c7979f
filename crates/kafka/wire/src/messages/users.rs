//! Authentication, credentials, ACLs and quotas.

use bytes::Bytes;

use crate::ErrorCode;

structs! {
    /// Chooses a SASL mechanism.
    SaslHandshakeRequest {
        mechanism: String,
    }

    /// The answer to [`SaslHandshakeRequest`].
    SaslHandshakeResponse {
        error_code: ErrorCode,
        mechanisms: Vec<String>,
    }

    /// Carries one step of a SASL exchange.
    SaslAuthenticateRequest {
        auth_bytes: Bytes,
    }

    /// The answer to [`SaslAuthenticateRequest`].
    SaslAuthenticateResponse {
        error_code: ErrorCode,
        error_message: Option<String>,
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }

    /// Lists the ACLs that match a filter.
    DescribeAclsRequest {
        resource_type_filter: i8,
        resource_name_filter: Option<String>,
        pattern_type_filter: i8 = 3,
        principal_filter: Option<String>,
        host_filter: Option<String>,
        operation: i8,
        permission_type: i8,
    }

    /// The answer to [`DescribeAclsRequest`].
    DescribeAclsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        resources: Vec<DescribeAclsResource>,
    }

    /// An element of [`DescribeAclsResponse::resources`].
    DescribeAclsResource {
        resource_type: i8,
        resource_name: String,
        pattern_type: i8 = 3,
        acls: Vec<AclDescription>,
    }

    /// An element of [`DescribeAclsResource::acls`].
    AclDescription {
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }

    /// Creates ACLs.
    CreateAclsRequest {
        creations: Vec<AclCreation>,
    }

    /// An element of [`CreateAclsRequest::creations`].
    AclCreation {
        resource_type: i8,
        resource_name: String,
        resource_pattern_type: i8 = 3,
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }

    /// The answer to [`CreateAclsRequest`].
    CreateAclsResponse {
        throttle_time_ms: i32,
        results: Vec<AclCreationResult>,
    }

    /// An element of [`CreateAclsResponse::results`].
    AclCreationResult {
        error_code: ErrorCode,
        error_message: Option<String>,
    }

    /// Deletes the ACLs that match filters.
    DeleteAclsRequest {
        filters: Vec<DeleteAclsFilter>,
    }

    /// An element of [`DeleteAclsRequest::filters`].
    DeleteAclsFilter {
        resource_type_filter: i8,
        resource_name_filter: Option<String>,
        pattern_type_filter: i8 = 3,
        principal_filter: Option<String>,
        host_filter: Option<String>,
        operation: i8,
        permission_type: i8,
    }

    /// The answer to [`DeleteAclsRequest`].
    DeleteAclsResponse {
        throttle_time_ms: i32,
        filter_results: Vec<DeleteAclsFilterResult>,
    }

    /// An element of [`DeleteAclsResponse::filter_results`].
    DeleteAclsFilterResult {
        error_code: ErrorCode,
        error_message: Option<String>,
        matching_acls: Vec<DeleteAclsMatchingAcl>,
    }

    /// An element of [`DeleteAclsFilterResult::matching_acls`].
    DeleteAclsMatchingAcl {
        error_code: ErrorCode,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
        pattern_type: i8 = 3,
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }

    /// Lists the quotas that match all components of a filter.
    DescribeClientQuotasRequest {
        components: Vec<QuotaFilterComponent>,
        strict: bool,
    }

    /// An element of [`DescribeClientQuotasRequest::components`].
    QuotaFilterComponent {
        entity_type: String,
        match_type: i8,
        /// The protocol guide calls it `match`.
        name: Option<String>,
    }

    /// The answer to [`DescribeClientQuotasRequest`].
    DescribeClientQuotasResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        entries: Option<Vec<QuotaEntry>>,
    }

    /// An element of [`DescribeClientQuotasResponse::entries`].
    QuotaEntry {
        entity: Vec<QuotaEntity>,
        values: Vec<QuotaValue>,
    }

    /// An element of [`QuotaEntry::entity`].
    QuotaEntity {
        entity_type: String,
        entity_name: Option<String>,
    }

    /// An element of [`QuotaEntry::values`].
    QuotaValue {
        key: String,
        /// The bits of a 64-bit float.
        value: i64,
    }

    /// Sets and removes quotas.
    AlterClientQuotasRequest {
        entries: Vec<QuotaAlteration>,
        validate_only: bool,
    }

    /// An element of [`AlterClientQuotasRequest::entries`].
    QuotaAlteration {
        entity: Vec<QuotaEntity>,
        ops: Vec<QuotaOperation>,
    }

    /// An element of [`QuotaAlteration::ops`].
    QuotaOperation {
        key: String,
        /// The bits of a 64-bit float.
        value: i64,
        remove: bool,
    }

    /// The answer to [`AlterClientQuotasRequest`].
    AlterClientQuotasResponse {
        throttle_time_ms: i32,
        entries: Vec<QuotaAlterationResult>,
    }

    /// An element of [`AlterClientQuotasResponse::entries`].
    QuotaAlterationResult {
        error_code: ErrorCode,
        error_message: Option<String>,
        entity: Vec<QuotaEntity>,
    }

    /// Lists the SCRAM mechanisms of users.
    DescribeUserScramCredentialsRequest {
        users: Option<Vec<UserName>>,
    }

    /// An element of [`DescribeUserScramCredentialsRequest::users`].
    UserName {
        name: String,
    }

    /// The answer to [`DescribeUserScramCredentialsRequest`].
    DescribeUserScramCredentialsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        results: Vec<DescribeUserScramCredentialsResult>,
    }

    /// An element of [`DescribeUserScramCredentialsResponse::results`].
    DescribeUserScramCredentialsResult {
        user: String,
        error_code: ErrorCode,
        error_message: Option<String>,
        credential_infos: Vec<CredentialInfo>,
    }

    /// An element of [`DescribeUserScramCredentialsResult::credential_infos`].
    CredentialInfo {
        mechanism: i8,
        iterations: i32,
    }

    /// Sets or deletes SCRAM verifiers.
    AlterUserScramCredentialsRequest {
        deletions: Vec<ScramCredentialDeletion>,
        upsertions: Vec<ScramCredentialUpsertion>,
    }

    /// An element of [`AlterUserScramCredentialsRequest::deletions`].
    ScramCredentialDeletion {
        name: String,
        mechanism: i8,
    }

    /// An element of [`AlterUserScramCredentialsRequest::upsertions`].
    ScramCredentialUpsertion {
        name: String,
        mechanism: i8,
        iterations: i32,
        salt: Bytes,
        salted_password: Bytes,
    }

    /// The answer to [`AlterUserScramCredentialsRequest`].
    AlterUserScramCredentialsResponse {
        throttle_time_ms: i32,
        results: Vec<AlterUserScramCredentialsResult>,
    }

    /// An element of [`AlterUserScramCredentialsResponse::results`].
    AlterUserScramCredentialsResult {
        user: String,
        error_code: ErrorCode,
        error_message: Option<String>,
    }
}
