"""A real nginx on loopback."""

import os
import shutil
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

EXAMPLE = Path(__file__).parents[2] / "examples/nginx.conf"
MAIN = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{ access_log off; {temporary} {sites} }}"""
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


def find_nginx():
    return shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")


@contextmanager
def run_nginx(folder, sites, port):
    """Yield the process of an nginx with these blocks of `http`, once it listens on `port`."""
    if (program := find_nginx()) is None:
        pytest.skip("no nginx here: apt-get install nginx")
    temporary = " ".join(f"{kind}_temp_path {folder}/nginx-{kind};" for kind in TEMPORARY)
    (folder / "nginx.conf").write_text(MAIN.format(temporary=temporary, sites=sites))
    command = [program, "-p", folder, "-e", "nginx.log", "-c", "nginx.conf"]
    with subprocess.Popen(command) as process:
        try:
            while process.poll() is None:
                with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                    break
                time.sleep(0.02)
            assert process.poll() is None, (folder / "nginx.log").read_text()
            yield process
        finally:
            process.terminate()


def format_example_site(folder, port, url):
    """Return the site of the example in front of `url`, and write its certificate to `folder`."""
    request = "req -x509 -newkey rsa:2048 -nodes -days 2 -keyout key.pem -out certificate.pem"
    names = "-subj /CN=lab -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(f"openssl {request} {names}".split(), cwd=folder, check=True)
    site = EXAMPLE.read_text().replace("/etc/ssl/vsodpipe", str(folder))
    site = site.replace("127.0.0.1:8765", url.removeprefix("http://"))
    return site.replace("listen 443", f"listen 127.0.0.1:{port}")


def format_plain_proxy(port, url):
    """Return a site that has nothing but a `proxy_pass` to `url`, under the prefix /lab."""
    return f"server {{ listen 127.0.0.1:{port}; location /lab/ {{ proxy_pass {url}/; }} }}"
