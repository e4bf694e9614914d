//! The external clients. They have the roots in `ca.crt`, which only a printed remedy replaces.

use std::fs;
use std::path::Path;

use certus_pki::{Certificate, pem};

use super::Stage;
use crate::support::harness::{port, until};

/// The name of the service, whose certificates lego gets.
pub(super) const SERVICE: &str = "shop.apps.internal";
const SERVICE_CHAIN: &str = "lego/certificates/shop.apps.internal.crt";

/// The file with a worker's chain.
pub(super) fn chain_of(worker: &str) -> String {
    format!("{worker}/certs/worker-{worker}/node.crt")
}

impl Stage {
    /// Waits until the workers' and the service's certificates are accepted everywhere. Those of earlier steps must
    /// still be valid then, and what was withdrawn must be refused.
    pub(super) fn judge(&mut self) {
        self.until_programs_have_renewed();
        let name = self.name("client");
        let worker = chain_of("door");
        let verdict = || {
            self.require_renewed()?;
            self.fetch_lists()?;
            let client = self.copy_client(worker.trim_end_matches(".crt"), &name);
            for chain in [&format!("{client}.crt"), SERVICE_CHAIN] {
                self.verify(chain)?;
                self.ocsp(chain, "good")?;
            }
            self.nginx(&client)
        };
        until(
            "other programs accept",
            || verdict().is_ok(),
            || verdict().err().unwrap_or_default() + &self.group.logs(),
        );
        for chain in &self.valid {
            assert_eq!(self.verify(chain).and_then(|()| self.ocsp(chain, "good")), Ok(()));
        }
        assert!(self.nodes_accept(&name), "{}", self.door.0.log());
        for client in &self.withdrawn {
            assert!(!self.nodes_accept(client), "{client}\n{}", self.door.0.log());
        }
        let service = format!("{name}-service.crt");
        fs::copy(self.group.world.path(SERVICE_CHAIN), self.group.world.path(&service)).unwrap();
        self.valid.extend([format!("{name}.crt"), service]);
    }

    /// Fails while a node is about to renew, which would make a dry run differ from its command. The operator renews
    /// when she calls.
    fn require_renewed(&self) -> Result<(), String> {
        self.group.world.run(&["node", "list"]).ok();
        let managers = self.group.places.iter().map(|place| &*place.id);
        for worker in
            ["door", "web-1", "web-2"].into_iter().chain(self.gateway.iter().flat_map(|_| ["edge", "app"]))
        {
            let text = fs::read_to_string(self.group.world.path(&chain_of(worker))).unwrap();
            let issuer = Certificate::from_der(&pem::decode(&text).unwrap()[1].der).unwrap();
            if !managers.clone().any(|id| issuer.common_name().ends_with(id)) {
                return Err(format!("{worker} is still below {}", issuer.subject));
            }
        }
        Ok(())
    }

    pub(super) fn until_programs_refuse(&self, client: &str) {
        let chain = format!("{client}.crt");
        let verdicts = || self.fetch_lists().map(|()| [self.verify(&chain), self.nginx(client)]);
        let refuse = || verdicts().is_ok_and(|verdicts| verdicts.iter().all(Result::is_err));
        until("other programs refuse", refuse, || format!("{:?}\n{}", verdicts(), self.group.logs()));
        assert!(self.ocsp(&chain, "good").is_err());
    }

    /// Whether a worker accepts a client with these files.
    pub(super) fn nodes_accept(&self, client: &str) -> bool {
        self.curl(client, self.door.1).1 == "200"
    }

    /// Copies a chain and its key, as a thief does. Returns `name`.
    pub(super) fn copy_client(&self, files: &str, name: &str) -> String {
        let path = |base: &str, extension: &str| self.group.world.path(&format!("{base}.{extension}"));
        for extension in ["crt", "key"] {
            fs::copy(path(files, extension), path(name, extension)).unwrap();
        }
        name.to_owned()
    }

    pub(super) fn order_first_certificate(&mut self) {
        let create = ["token", "create", "--service", "--proven", "--san", SERVICE, "--json"];
        let created = self.group.world.run(&create).ok().json();
        let [id, key] = ["id", "hmac_key"].map(|field| created[field].as_str().unwrap());
        self.binding = format!("--eab --kid {id} --hmac={key}");
        let (code, said) = self.lego("run");
        assert_eq!(code, 0, "{said}\n{}", self.group.logs());
        self.group.world.run(&["cert", "ca", "--cn", "Ours", "-o", "certs"]).ok();
        self.group.world.run(&["cert", "agent", "--cn", "proxy", "--dns", "proxy", "-o", "certs"]).ok();
    }

    /// The port may have just moved to another manager.
    pub(super) fn renew_service(&self) {
        // Later attempts may only show the rate limit.
        let (code, first) = self.lego("renew");
        until(
            "the service renews",
            || code == 0 || self.lego("renew").0 == 0,
            || format!("{first}...\n{}{}", self.lego("renew").1, self.group.logs()),
        );
    }

    /// Its token needs no challenge, so lego listens nowhere.
    pub(super) fn lego(&self, command: &str) -> (i32, String) {
        let command = command.replace("renew", "renew --days 365 --no-random-sleep");
        let own = format!(
            "--path lego --accept-tos --email admin@example.com --http --http.port 127.0.0.1:0 -d {SERVICE}"
        );
        let server = format!("--server https://{}/acme/directory {}", self.public, self.binding);
        self.program(&format!("env LEGO_CA_CERTIFICATES=ca.crt lego {server} {own} {command}"))
    }

    fn fetch_lists(&self) -> Result<(), String> {
        let (code, said) = self.program(&format!("curl -sSf http://{}/crl/all.pem -o all.crl", self.public));
        if code == 0 { Ok(()) } else { Err(said) }
    }

    fn verify(&self, chain: &str) -> Result<(), String> {
        let (code, said) = self.program(&format!(
            "openssl verify -crl_check_all -trusted ca.crt -CRLfile all.crl -untrusted {chain} {chain}"
        ));
        if code == 0 { Ok(()) } else { Err(said) }
    }

    fn ocsp(&self, chain: &str, status: &str) -> Result<(), String> {
        let text = fs::read_to_string(self.group.world.path(chain)).unwrap();
        let above = &text[text.match_indices("-----BEGIN").nth(1).unwrap().0..];
        self.group.world.write("above.crt", above);
        // The responder is judged by its issuer here, and the issuer by `verify`.
        let trust = "-no-CApath -no-CAstore -CAfile above.crt -partial_chain";
        let (_, said) = self.program(&format!(
            "openssl ocsp {trust} -issuer above.crt -cert {chain} -url http://{}/ocsp",
            self.public
        ));
        if said.contains("Response verify OK") && said.contains(&format!("{chain}: {status}")) {
            Ok(())
        } else {
            Err(said)
        }
    }

    /// Starts an nginx that checks the whole chain of its clients, and calls it.
    fn nginx(&self, client: &str) -> Result<(), String> {
        let (world, listen) = (&self.group.world, port());
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"));
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr info; events {{}}
http {{ {} access_log off; server {{
  listen 127.0.0.1:{listen} ssl; ssl_certificate certs/proxy.crt; ssl_certificate_key certs/proxy.key;
  ssl_client_certificate ca.crt; ssl_crl all.crl; ssl_verify_client on; ssl_verify_depth 5;
  return 200;
}} }}
",
            paths.concat()
        );
        let (config, prefix) = (world.write("nginx.conf", &config), world.path(""));
        let words = ["-e", "stderr", "-p", prefix.to_str().unwrap(), "-c", config.to_str().unwrap()];
        let nginx = world.daemon_with(world.command_of(Path::new("nginx"), &words));
        until(
            "nginx listens",
            || std::net::TcpStream::connect(("127.0.0.1", listen)).is_ok(),
            || nginx.log(),
        );
        if self.curl(client, listen).1 == "200" { Ok(()) } else { Err(nginx.log()) }
    }

    fn curl(&self, client: &str, port: u16) -> (i32, String) {
        let own = format!("--cert {client}.crt --key {client}.key");
        self.program(&format!(
            "curl -sk --http1.1 {own} -o answer -w %{{http_code}} https://127.0.0.1:{port}/"
        ))
    }

    /// Runs another program with a time limit. Returns its exit code and all output.
    fn program(&self, line: &str) -> (i32, String) {
        let words: Vec<&str> = ["-k", "1", "60"].into_iter().chain(line.split(' ')).collect();
        let command = self.group.world.command_of(Path::new("timeout"), &words);
        let said = self.group.world.run_with(command, "");
        (said.code, said.stdout + &said.stderr)
    }
}
