"""An S3 in memory, for answers and delays that SeaweedFS does not give."""

import re
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

ENTRY = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2100-01-01T00:00:00Z</LastModified></Contents>"


class FakeS3(ThreadingHTTPServer):
    """``before`` gets each request. It may wait, and may return the status and the code of an error."""

    request_queue_size = 100

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), Request)
        self.objects = {}
        self.before = lambda request: None
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.endpoint = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.url = f"s3://bucket/shop?endpoint={self.endpoint}"
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def handle_one_request(self):
        self.close_connection = True
        with suppress(OSError):
            self.raw_requestline = self.rfile.readline()
            if self.parse_request():
                self.body = self.rfile.read(int(self.headers["Content-Length"] or 0))
                self.reply(*(self.server.before(self) or self.outcome()))

    def reply(self, status, content):
        if status != 200:
            content = f"<Error><Code>{content}</Code></Error>".encode()
        self.send_response_only(status)
        self.send_header("Content-Length", len(content))
        self.send_header("ETag", "tag")
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)
        self.wfile.flush()

    def outcome(self):
        objects = self.server.objects
        name = self.path.removeprefix("/bucket/")
        options = dict(parse_qsl(urlsplit(self.path).query))
        match self.command:
            case "PUT" if self.headers["If-None-Match"] and name in objects:
                return 412, "PreconditionFailed"
            case "PUT":
                objects[name] = self.body
                return 200, b""
            case "POST":
                for key in re.findall("<Key>([^<]*)", self.body.decode()):
                    objects.pop(key, None)
                return 200, self.body.replace(b"Object>", b"Deleted>")
            case "GET" if "prefix" in options:
                return 200, self.listing(options["prefix"], options.get("start-after", ""))
            case _ if name in objects:
                return 200, objects[name]
        return 404, "NoSuchKey"

    def listing(self, prefix, after):
        found = sorted(self.server.objects.items())
        entries = [ENTRY.format(key, len(data)) for key, data in found if key.startswith(prefix) and key > after]
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()
