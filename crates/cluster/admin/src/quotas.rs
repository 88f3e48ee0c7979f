//! The metrics of the quotas of clients.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use quorate_access::quotas::NodeQuotas;

use crate::metrics::ApiMetrics;
use crate::metrics::encode::counter;

impl ApiMetrics for NodeQuotas {
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let help = "Requests that were refused because too many waited for their user's quota";
        counter(encoder, "quorate_client_quota_refusals", help, self.refusals())?;
        let help = "How often a client went over its quota and was slowed down";
        counter(encoder, "quorate_client_quota_throttles", help, self.throttles())
    }
}
