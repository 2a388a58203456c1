//! Stored rights that reach more than their directory.

use cairn_fs::client::{Client, ClientOptions};
use cairn_proto::security::{Credentials, Protection};
use cairn_tests::{ClusterOptions, DevCluster};

use super::operator::Operator;

/// Replaces the prefix of the access key `name` by one that the commands would not store.
fn store_prefix(cluster: &DevCluster, name: &str, prefix: &str) {
    let credentials = Credentials::read(&cluster.credentials("administrator")).unwrap();
    let protection = Some(Protection::new(&credentials, false).unwrap());
    let options = ClientOptions { protection, ..ClientOptions::new(cluster.addresses(), "test") };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(options).await.unwrap();
        let mut key = client.access_keys().await.unwrap().into_iter().find(|key| key.name == name).unwrap();
        prefix.clone_into(&mut key.grants[0].prefix);
        client.put_access_key(key).await.unwrap();
        client.close().await;
    });
}

#[test]
fn access_key_that_reaches_a_sibling_is_replaced() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3).secure());
    let (operator, authority) = (Operator::local(cluster.cairn(&[])), cluster.credentials("authority"));
    let authority = authority.to_str().unwrap();
    operator.store("site/index", 10, "");
    operator.store("site-private/payroll", 10, "");
    operator.run(&format!("cairn access-key create web --all site/ --authority {authority}"));
    store_prefix(&cluster, "web", "site");

    let advice = operator.wait_for("rights_reach_siblings");
    operator.run("cairn status").says("access key web on site also reaches site-private/payroll");
    operator.run("cairn cat site-private/payroll --access-key web.pem >/dev/null");
    operator.run("cairn status --json --access-key web.pem").says(r#""sibling_rights":[]"#);
    let values = [("NEW_NAME", "web2"), ("DIRECTORY", "site/"), ("FILE", authority)];
    operator.follow(&advice, "cairn access-key create", &values);
    operator.follow(&advice, "cairn access-key disable", &[("NAME", "web")]);
    operator.assert_healthy();
    operator.run("cairn cat site/index --access-key web2.pem >/dev/null");
    operator.run("cairn cat site-private/payroll --access-key web2.pem || true").says("may not read");
}
