//! The metrics of logins.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use quorate_access::logins::NodeLogins;

use crate::metrics::ApiMetrics;
use crate::metrics::encode::counter;

impl ApiMetrics for NodeLogins {
    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        counter(
            encoder,
            "quorate_login_failures",
            "Logins that were refused, on all ports",
            self.failures.count(),
        )?;
        let help = "Failed attempts to read the keys of the OpenID provider";
        counter(encoder, "quorate_login_key_read_failures", help, self.key_failures())
    }
}
