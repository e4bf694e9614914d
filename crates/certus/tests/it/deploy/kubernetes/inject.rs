//! The examples after `certus kubernetes inject`, also as Helm's post-renderer.

use std::fs;
use std::path::Path;

use test_requirements::has_program;

use super::objects::{mistakes, pods, text};
use super::{VERSIONS, chart, check_commands, check_schemas, folder, parse};
use crate::support::harness::World;

#[test]
fn the_injected_examples_are_valid_and_a_second_run_changes_nothing() {
    let world = World::new();
    let inject = |yaml: &str| world.run_with(world.command(&["kubernetes", "inject"]), yaml).ok();
    let files = ["sidecar.yaml", "edge.yaml"].map(|name| {
        let first = inject(&fs::read_to_string(folder().join("examples").join(name)).unwrap());
        assert_eq!(first.stderr, "");
        assert_eq!(inject(&first.stdout).stdout, first.stdout);
        let objects = parse(&first.stdout);
        assert_eq!(mistakes(&objects), Vec::<String>::new());
        check_commands(&objects);
        world.write("certus.yaml", text(&pods(&objects)[0]["metadata"]["annotations"]["certus/config"]));
        let mut check = world.command(&["config", "check", "certus.yaml", "--no-files"]);
        check.env("POD_NAMESPACE", "default");
        world.run_with(check, "").ok();
        world.write(name, &first.stdout)
    });
    check_schemas(&files, &VERSIONS);
}

#[test]
fn the_plugin_is_a_post_renderer_of_helm() {
    if !has_program("helm") {
        return;
    }
    let world = World::new();
    let helm = |words: &[&str]| {
        let mut helm = world.command_of("helm".as_ref(), words);
        let binaries = Path::new(env!("CARGO_BIN_EXE_certus")).parent().unwrap().display();
        helm.env("PATH", format!("{binaries}:{}", std::env::var("PATH").unwrap()));
        helm.env("HELM_DATA_HOME", world.path("helm")).env_remove("HELM_PLUGINS");
        world.run_with(helm, "").ok().stdout
    };
    if helm(&["version", "--short"]).starts_with("v3.") {
        return test_requirements::skipped("Helm 3 has no plugins of this type");
    }
    fs::create_dir_all(world.path("web/templates")).unwrap();
    world.write("web/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}");
    fs::copy(folder().join("examples/sidecar.yaml"), world.path("web/templates/web.yaml")).unwrap();
    helm(&["plugin", "install", chart().with_file_name("certus-inject").to_str().unwrap()]);
    let renderer = ["--post-renderer=certus-inject", "--post-renderer-args=--image=example.com/certus:1"];
    let objects = parse(&helm(&[&["template", "web", "./web"][..], &renderer].concat()));
    assert_eq!(pods(&objects)[0]["spec"]["initContainers"][0]["image"], "example.com/certus:1");
}

#[test]
fn kubectl_reads_each_scalar_as_it_did_before() {
    if !has_program("kubectl") {
        return;
    }
    let world = World::new();
    let words = "65e1234 65e12 1e3 oN on On yEs y N nUll ~ tRUE 0644 089 0o7 0X1f 0b11 -0x1 1_000 _1 1__0 .5 ._5 1. +1 1.10 1:20 \
                 2026-01-01 0x .iNf inf nan 1e = 12345678901234567890123 0-1 a#b a\\b";
    let texts = [
        "\ta\nb\n",
        " a\nb",
        "a\n b\n",
        "a\nb\n\n",
        "a\r\nb",
        "a\u{85}b\u{2028}\u{feff}\u{7f}",
        "a:",
        "",
        "<<",
        "a\n---\nb",
        &"a  b ".repeat(40),
    ];
    let quoted = words.split(' ').chain(texts).map(|text| {
        format!("\"{}\"", String::from_iter(text.chars().map(|c| format!("\\u{:04x}", u32::from(c)))))
    });
    let keys = String::from_iter(quoted.clone().map(|text| format!("- ? {text}\n  : 1\n")));
    let items = String::from_iter(
        words.split(' ').map(str::to_owned).chain(quoted).map(|text| format!("- {text}\n")),
    );
    let input = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: a, annotations: {{certus/inject: 'true'}}}}\nspec: {{containers: [{{name: a}}]}}\n\
         values:\n{items}{keys}- &one {{on: 1, 010: oN}}\n- {{<<: *one, a: !!str 1}}\n"
    );
    let read = |yaml: &str| {
        let kubectl =
            world.command_of("kubectl".as_ref(), &["label", "--local", "-f", "-", "a=b", "-o", "json"]);
        world.run_with(kubectl, yaml).ok().json()["values"].clone()
    };
    let output = world.run_with(world.command(&["kubernetes", "inject"]), &input).ok().stdout;
    assert!(output.contains("initContainers"));
    assert_eq!(read(&output), read(&input), "{output}");
}
