//! Calls the console's routes as its page does.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use cairn_proto::ids::BlobId;
use cairn_tests::{COMMAND_DEADLINE, DevCluster};
use serde_json::{Value, json};

/// The head of a response, and its unread body.
pub(super) struct Response {
    pub(super) status: u16,
    /// In lower case.
    pub(super) head: String,
    pub(super) body: BufReader<TcpStream>,
}

impl Response {
    pub(super) fn bytes(mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.body.read_to_end(&mut bytes).unwrap();
        bytes
    }
}

/// Sends a request on a connection of its own. Each of the `headers` ends with a line break.
pub(super) fn send(address: &str, method: &str, target: &str, headers: &str, body: &[u8]) -> Response {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(COMMAND_DEADLINE)).unwrap();
    let fixed = format!("Host: {address}\r\nConnection: close\r\nContent-Length: {}\r\n", body.len());
    stream.write_all(format!("{method} /{target} HTTP/1.1\r\n{fixed}{headers}\r\n").as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    let (mut body, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert!(body.read_line(&mut head).unwrap() > 0, "{method} {target}: the response ended after {head:?}");
    }
    Response { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), body }
}

/// A browser tab with a token.
#[derive(Clone)]
pub(crate) struct Tab {
    pub(super) address: String,
    pub(super) token: String,
    pub(super) id: String,
    pub(super) secret: String,
    /// Further headers of each request.
    pub(super) headers: String,
}

impl Tab {
    /// Signs in with the access key of `s3.env`.
    pub(crate) fn of_administrator(cluster: &DevCluster) -> Self {
        let status = cluster.run(&["dev", "--dir", cluster.dir().to_str().unwrap(), "status", "--json"]);
        let address = text(&status.expect_success().json::<Value>()["console_url"]).replace("http://", "");
        let (variables, [token, id, secret, headers]) = (cluster.s3_environment(), [const { String::new() }; 4]);
        let tab = Self { address, token, id, secret, headers };
        tab.sign_in(&variables["AWS_ACCESS_KEY_ID"], &variables["AWS_SECRET_ACCESS_KEY"])
    }

    #[track_caller]
    pub(super) fn sign_in(&self, id: &str, secret: &str) -> Self {
        let token = text(&self.ok("POST session", &json!({"id": id, "secret": secret}))["token"]);
        Self { token, id: id.to_owned(), secret: secret.to_owned(), ..self.clone() }
    }

    /// Creates an access key with `rights` on `prefix`, and signs in with it.
    #[track_caller]
    pub(super) fn new_user(&self, name: &str, prefix: &str, rights: &[&str]) -> Self {
        let mut grant: Value = rights.iter().map(|right| (*right, true)).collect();
        grant["prefix"] = prefix.into();
        let key = self.ok("POST keys", &json!({"name": name, "grants": [grant], "confirm": self.secret}));
        self.sign_in(&text(&key["s3_id"]), &text(&key["secret"]))
    }

    /// Calls a route such as `GET files`. The `fields` become its query or its body.
    pub(super) fn call(&self, route: &str, fields: &Value) -> (u16, Value) {
        let has_query =
            route.starts_with("GET") || route.starts_with("DELETE") || ["PUT upload", "PUT file"].contains(&route);
        if has_query {
            self.send(route, fields, &[])
        } else {
            self.send(route, &json!({}), fields.to_string().as_bytes())
        }
    }

    pub(super) fn send(&self, route: &str, query: &Value, body: &[u8]) -> (u16, Value) {
        let (method, path) = route.split_once(' ').unwrap();
        let encode = |value: &Value| {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            value.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat()
        };
        let pairs: Vec<_> =
            query.as_object().unwrap().iter().map(|(name, it)| format!("{name}={}", encode(it))).collect();
        let token =
            if self.token.is_empty() { String::new() } else { format!("Authorization: Bearer {}\r\n", self.token) };
        let response =
            send(&self.address, method, &format!("api/{path}?{}", pairs.join("&")), &(token + &self.headers), body);
        assert!(response.head.contains("default-src 'none'") && !response.head.contains("access-control-"));
        (response.status, serde_json::from_slice(&response.bytes()).unwrap_or_default())
    }

    #[track_caller]
    pub(super) fn ok(&self, route: &str, fields: &Value) -> Value {
        let (status, body) = self.call(route, fields);
        assert_eq!(status, 200, "{route} {fields}: {body}");
        body
    }

    /// Returns the code of the error with which the route must fail.
    #[track_caller]
    pub(super) fn error(&self, route: &str, fields: &Value) -> String {
        let (status, body) = self.call(route, fields);
        assert!(status >= 400, "{route} {fields}: {body}");
        text(&body["error"])
    }

    /// Sends an upload's first request, and agrees if it would replace a file.
    #[track_caller]
    fn replacing(mut fields: Value, request: impl Fn(&Value) -> (u16, Value)) -> Value {
        let (mut status, mut body) = request(&fields);
        if body["error"] == "exists" {
            fields["replace"] = body["blob"].clone();
            (status, body) = request(&fields);
        }
        assert_eq!(status, 200, "{fields}: {body}");
        body
    }

    /// Starts an upload and sends its parts. Returns the fields that complete or cancel it.
    #[track_caller]
    pub(super) fn send_parts(&self, key: &str, bytes: &[u8]) -> Value {
        let begun =
            Self::replacing(json!({"key": key, "size": bytes.len()}), |fields| self.call("POST upload", fields));
        for (number, part) in (1..).zip(bytes.chunks(begun["part_bytes"].as_u64().unwrap().try_into().unwrap())) {
            let (status, body) = self.send("PUT upload", &json!({"upload": begun["upload"], "part": number}), part);
            assert_eq!(status, 200, "{key}: {body}");
        }
        json!({"upload": begun["upload"]})
    }

    #[track_caller]
    pub(crate) fn upload(&self, key: &str, bytes: &[u8]) -> Value {
        if bytes.len() > 1 << 20 {
            return self.ok("POST upload/complete", &self.send_parts(key, bytes));
        }
        let id = BlobId::generate().to_string().replace('-', "");
        Self::replacing(json!({"key": key, "id": id}), |fields| self.send("PUT file", fields, bytes))
    }

    #[track_caller]
    pub(super) fn download(&self, fields: &Value) -> Response {
        let response = send(&self.address, "GET", &text(&self.ok("POST download", fields)["url"]), "", &[]);
        assert_eq!(response.status, 200, "{fields}");
        response
    }

    /// Returns the keys on a page of a listing, directories first.
    #[track_caller]
    pub(super) fn list(&self, fields: &Value) -> Vec<String> {
        let page = self.ok("GET files", fields);
        ["directories", "files"]
            .iter()
            .flat_map(|kind| page[kind].as_array().unwrap())
            .map(|it| text(&it["key"]))
            .collect()
    }
}

#[track_caller]
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not text")).to_owned()
}
