//! A cluster below a company's root: other CAs sign it, and other programs judge the chains.

mod answers;
mod events;
mod incidents;
mod planned;

use crate::support::harness::World;

pub(crate) const CA: &str =
    "basicConstraints=critical,CA:TRUE,pathlen:1\nkeyUsage=critical,keyCertSign,cRLSign";
pub(crate) const COMPLETE: &str = "cluster root complete prod.crt --root company.pem";

/// Lets OpenSSL answer a new request, with these extensions and options. The first call makes the company's root.
pub(crate) fn answer(world: &World, extensions: &str, options: &str) {
    world.line("cluster root request --out prod.csr --force").ok();
    sign(world, extensions, options);
}

pub(crate) fn sign(world: &World, extensions: &str, options: &str) {
    world.write("extensions", extensions);
    world.shell(&format!(
        "[ -e company.pem ] || openssl req -x509 -newkey rsa:2048 -nodes -keyout company.key -out company.pem -subj /CN=Company \\
             -days 3650 -addext keyUsage=critical,keyCertSign,cRLSign
         openssl x509 -req -in prod.csr -CA company.pem -CAkey company.key -days 1000 -extfile extensions -out prod.crt {options}"
    )).ok();
}

fn state(world: &World) -> serde_json::Value {
    world.line("cluster status --json").json()["company"]["state"].clone()
}

/// Returns true if OpenSSL accepts the chain in a file with only the company's root.
fn company_accepts(world: &World, file: &str) -> bool {
    world.shell(&format!("openssl verify -x509_strict -trusted company.pem -untrusted {file} {file}")).code
        == 0
}

/// Issues a certificate for a service, and returns the company's verdict.
fn company_accepts_service(world: &World, name: &str) -> bool {
    world.line(&format!("cert issue --cluster --role server {name} -o .")).ok();
    company_accepts(world, &format!("{name}.crt"))
}

/// Lets the company sign the root, and returns the serial of its answer.
fn have_signed(world: &World, extensions: &str, options: &str) -> String {
    answer(world, extensions, options);
    world.line(&format!("{COMPLETE} --yes --json")).ok().json()["company"]["serial"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Returns the text of a step on the status.
fn step(world: &World, name: &str) -> Option<String> {
    let status = world.line("cluster status --json").json();
    let step = status["steps"].as_array().unwrap().iter().find(|step| step["name"] == name)?;
    Some(step["text"].as_str().unwrap().to_owned())
}
