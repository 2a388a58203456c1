use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};

use crate::store::GatewayOptions;

/// Selects the bucket by the host name `<bucket>.<domain>`. With any other host, the path names the bucket.
pub(crate) struct Domains(pub std::sync::Arc<GatewayOptions>);

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let name = host.rsplit_once(':').map_or(host, |(name, _port)| name);
        let domains = &self.0.domains;
        let buckets = domains.iter().filter_map(|domain| name.strip_suffix(domain.as_str())?.strip_suffix('.'));
        // The longest domain wins, so that one may be a subdomain of another.
        let bucket = buckets.min_by_key(|bucket| bucket.len()).filter(|_| !domains.iter().any(|domain| domain == name));
        Ok(bucket.into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}
