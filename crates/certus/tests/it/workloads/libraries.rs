//! SPIFFE libraries get a certificate from a worker, and follow its renewal.

use std::process::Command;

use certus_wire::spiffe::JwtBundlesRequest;
use certus_wire::spiffe::spiffe_workload_api_client::SpiffeWorkloadApiClient;
use test_requirements::has_python_module;

use super::fixture::{Site, leaf, with_header};
use crate::support::go;
use crate::support::harness::until;

/// Runs a program that prints the SPIFFE ID and the hexadecimal serial of its certificate again and again.
fn follows_a_renewal(site: &Site, mut command: Command) {
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    site.save("db");
    let mut svids = site.svids("db");
    command.env("SPIFFE_ENDPOINT_SOCKET", format!("unix://{}", site.socket("db").display()));
    let _program = site.program("library", command);
    for _ in 0..2 {
        let serial = leaf(&svids.next().unwrap()).serial.to_string().to_lowercase();
        let line = format!("spiffe://prod/workload/db {}", serial.trim_start_matches('0'));
        until(&line, || site.output("library").contains(&line), || site.output("library"));
        site.run("cert rotate workload/db").ok();
    }
}

#[test]
fn py_spiffe_follows_a_renewal() {
    const PROGRAM: &str = "
import time, spiffe
with spiffe.X509Source(timeout_in_seconds=60) as source:
    while True:
        context = source.get_x509_context()
        svid = context.default_svid
        assert context.x509_bundle_set.get_bundle_for_trust_domain(svid.spiffe_id.trust_domain).x509_authorities
        print(svid.spiffe_id, format(svid.leaf.serial_number, 'x'), flush=True)
        time.sleep(0.1)
";
    if has_python_module("spiffe") {
        let mut python = Command::new("python3");
        python.args(["-c", PROGRAM]);
        follows_a_renewal(&Site::new(), python);
    }
}

#[test]
fn an_external_ca_without_a_key_usage_is_left_out_of_svids() {
    use crate::company::{CA, COMPLETE, answer, sign};
    if !has_python_module("spiffe") || !test_requirements::has_program("openssl") {
        return;
    }
    let site = Site::new();
    let (world, _manager) = (&site.world, site.world.manager());
    site.run("workload allow db --on db-1").ok();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    site.save("db");
    answer(world, CA, "");
    world.shell("openssl req -x509 -newkey rsa:2048 -nodes -keyout below.key -out below.pem -subj /CN=Below -days 2000 \\
                     -CA company.pem -CAkey company.key").ok();
    sign(world, CA, "-CA below.pem -CAkey below.key");
    world.line(&format!("{COMPLETE} --root below.pem --yes")).ok();
    let fetch = || {
        let program = "import spiffe; print(len(spiffe.WorkloadApiClient().fetch_x509_svid().cert_chain))";
        world
            .shell(&format!(
                "SPIFFE_ENDPOINT_SOCKET=unix://{} python3 -c '{program}'",
                site.socket("db").display()
            ))
            .ok()
            .stdout
    };
    site.until("the SVID has the answer", || fetch() == "3\n");

    let mut client = SpiffeWorkloadApiClient::new(site.channel("db"));
    let mut stream =
        site.wait(client.fetch_jwt_bundles(with_header(JwtBundlesRequest {}))).unwrap().into_inner();
    assert_eq!(site.wait(stream.message()).unwrap().unwrap().bundles["spiffe://prod"], br#"{"keys":[]}"#);
}

#[test]
#[ignore = "compiles gRPC for Go: .ci/nightly workloads"]
fn go_spiffe_follows_a_renewal() {
    const PROGRAM: &str = r#"package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	source := must(workloadapi.NewX509Source(context.Background()))
	for {
		svid := must(source.GetX509SVID())
		id, _, err := x509svid.Verify(svid.Certificates, source)
		fmt.Printf("%s %x\n", must(id, err), svid.Certificates[0].SerialNumber)
		time.Sleep(100 * time.Millisecond)
	}
}
"#;
    if go::has_go(&["github.com/spiffe/go-spiffe/v2"]) {
        let site = Site::new();
        go::build(&site.world, "client", PROGRAM);
        follows_a_renewal(&site, Command::new(site.world.path("client")));
    }
}
