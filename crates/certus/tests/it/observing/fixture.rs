//! A cluster in which `web-1` may call `db-1` and `web-2` may not, and a dashboard with a client.

use std::io::Write;
use std::net::TcpStream;

use serde_json::Value;

use crate::support::cluster::Group;
use crate::support::harness::{DEADLINE, Daemon, World, answers, is_reached, open, port, service, until};

pub(super) struct Shop {
    pub(super) workers: Vec<Daemon>,
    /// An open connection from `web-1` to `db-1`.
    pub(super) live: TcpStream,
    /// The local port of `web-1`.
    pub(super) entrance: u16,
    pub(super) group: Group,
}

impl Shop {
    pub(super) fn in_group(group: Group) -> Shop {
        let (listener, entrances) = (port(), [port(), port()]);
        let allow = "{all: ['spiffe://prod/worker/*', {not: 'spiffe://prod/worker/web-2'}]}";
        let forward = service();
        let db = format!(
            "listeners: [{{name: sql, transport: tcp, address: '127.0.0.1:{listener}', forward: '127.0.0.1:{forward}', allow: {allow}}}]"
        );
        let web = |entrance| {
            format!(
                "peers: [{{name: db, id: 'spiffe://prod/worker/db-1', transport: tcp, address: '127.0.0.1:{listener}', listen: '127.0.0.1:{entrance}'}}]"
            )
        };
        let configs = [("db-1", db), ("web-1", web(entrances[0])), ("web-2", web(entrances[1]))];
        let workers: Vec<Daemon> =
            configs.iter().map(|(id, config)| worker(&group, id, config, &[])).collect();
        until("web-1 reaches db-1", || is_reached(entrances[0]), || workers[0].log());
        let mut live = open(entrances[0]);
        assert!(answers(&mut live));
        let is_refused = || !is_reached(entrances[1]) && workers[0].log().contains("CT-1108");
        until("db-1 refuses web-2", is_refused, || workers[0].log());
        Shop { workers, live, entrance: entrances[0], group }
    }

    /// Waits until both ends have reported the open connection and the refusal, and returns the rows.
    pub(super) fn reported(&self) -> Vec<Value> {
        let rows = || {
            let listed = self.group.world.run(&["cluster", "connections", "--json"]).ok().json();
            listed["connections"].as_array().unwrap().clone()
        };
        let has = |rows: &[Value], caller: &str, is_so: &dyn Fn(&Value) -> bool| {
            let caller = format!("spiffe://prod/worker/{caller}");
            rows.iter()
                .any(|row| row["caller"] == caller && is_so(&row["by_caller"]) && is_so(&row["by_server"]))
        };
        let is_complete = |rows: &[Value]| {
            let is_refused =
                |end: &Value| ["CT-1108", "CT-1114"].iter().any(|code| end["last_failure"]["code"] == *code);
            has(rows, "web-1", &|end| end["live"] == 1) && has(rows, "web-2", &is_refused)
        };
        let mut last = Vec::new();
        let look = || {
            last = rows();
            is_complete(&last)
        };
        until("both ends report", look, || format!("{:#?}", rows()));
        last
    }
}

/// Starts a worker, with `options` for its token.
pub(super) fn worker(group: &Group, id: &str, config: &str, options: &[&str]) -> Daemon {
    let (token, file) = (format!("{id}.token"), format!("{id}.yaml"));
    group.world.token(&token, &[&["--id", id], options].concat());
    group.world.write(&file, config);
    group.start_worker(id, &["--token-file", &token, "--config", &file])
}

pub(super) struct Dashboard {
    pub(super) url: String,
    /// `127.0.0.1:PORT`.
    pub(super) host: String,
    pub(super) cookie: String,
    _process: Daemon,
}

impl Dashboard {
    pub(super) fn start(world: &World, options: &[&str]) -> Dashboard {
        let process = world.daemon(&[&["dashboard", "--json", "--port", "0"], options].concat());
        until("the link is printed", || process.out().ends_with("}\n"), || process.log());
        let printed: Value = serde_json::from_str(&process.out()).unwrap();
        let url = printed["url"].as_str().unwrap().to_owned();
        Dashboard {
            url,
            host: format!("127.0.0.1:{}", printed["port"]),
            cookie: String::new(),
            _process: process,
        }
    }

    /// Opens the link, and keeps the cookie.
    pub(super) fn entered(mut self) -> Dashboard {
        let (status, response) = self.get(self.link());
        assert_eq!(status, 303, "{response}");
        self.cookie = response.split("set-cookie: ").nth(1).unwrap().split(';').next().unwrap().to_owned();
        self
    }

    pub(super) fn link(&self) -> &str {
        &self.url[self.url.find("/enter").unwrap()..]
    }

    pub(super) fn get(&self, path: &str) -> (u16, String) {
        self.send(&format!("GET {path}"), &[("Host", &self.host), ("Cookie", &self.cookie)], "")
    }

    pub(super) fn post(&self, path: &str, form: &str) -> (u16, String) {
        let origin = format!("http://{}", self.host);
        self.send(
            &format!("POST {path}"),
            &[("Host", &self.host), ("Cookie", &self.cookie), ("Origin", &origin)],
            form,
        )
    }

    /// Returns the status and the whole response.
    pub(super) fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.host).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request = format!(
            "{line} HTTP/1.1\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        (response[9..12].parse().unwrap(), response)
    }
}
