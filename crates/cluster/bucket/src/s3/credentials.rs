//! Chooses the source of credentials. An incomplete source is an error, because the next source may be another account's.

use std::sync::Arc;

use object_store::aws::AmazonS3Builder;
use quorate_archive::StoreError;

use super::profile::Profile;
use super::{Settings, pass};

const KEYS: &[&str] = &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const WEB_IDENTITY: &[&str] = &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"];
const TASK: &[&str] = &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"];
const POD: &[&str] =
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"];
const UNSUPPORTED_IN_PROFILE: &[&str] =
    &["role_arn", "sso_session", "sso_start_url", "credential_process"];

/// Gives the builder its source. Also returns the start of the message for a failure of that source.
pub(super) fn choose(
    builder: AmazonS3Builder,
    variables: &Settings,
    profile: Profile,
    in_profile: &Settings,
) -> Result<(AmazonS3Builder, &'static str), StoreError> {
    let is_set = |name: &str| variables.contains_key(name);
    if is_set("AWS_PROFILE") && in_profile.is_empty() && !is_set(KEYS[0]) {
        return Err(StoreError::Denied(format!(
            "AWS_PROFILE names {}, which no file of credentials has",
            profile.name
        )));
    }
    let (names, failure) = if is_set(KEYS[0]) || is_set(KEYS[1]) {
        (KEYS, "the environment has no credentials")
    } else if is_set(WEB_IDENTITY[0]) {
        (WEB_IDENTITY, "the web identity gets no credentials")
    } else if let Some(key) =
        UNSUPPORTED_IN_PROFILE.iter().find(|key| in_profile.contains_key(**key))
    {
        return Err(StoreError::Denied(format!(
            "{key} in an AWS profile is not supported; set the variables that \
             `aws configure export-credentials --format env` prints"
        )));
    } else if in_profile.keys().any(|key| key.contains("access_key")) {
        return Ok((
            builder.with_credentials(Arc::new(profile)),
            "the AWS profile has no credentials",
        ));
    } else if let Some(names) = [TASK, POD].into_iter().find(|names| is_set(names[0])) {
        (names, "the container gets no credentials")
    } else {
        return of_instance(builder, variables);
    };
    match names.iter().copied().find(|&name| !is_set(name)) {
        Some(missing) => Err(StoreError::Denied(format!("{failure}: {missing} is not set"))),
        None => Ok((pass(builder, variables, names), failure)),
    }
}

/// Whether [`choose`] takes no source that needs a request, except Amazon's token service.
pub(super) fn may_ask_sts(variables: &Settings) -> bool {
    variables.contains_key(WEB_IDENTITY[0])
}

/// A builder without another source asks the metadata service of an EC2 instance.
fn of_instance(
    mut builder: AmazonS3Builder,
    variables: &Settings,
) -> Result<(AmazonS3Builder, &'static str), StoreError> {
    if variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    {
        return Err(StoreError::Denied(
            "there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into(),
        ));
    }
    if let Some(endpoint) = variables.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
    }
    Ok((builder, "AWS_ACCESS_KEY_ID is not set, and no EC2 instance role gives credentials"))
}
