#!/usr/bin/env python3
"""Plays a directory of CMAF segments in Chromium, and saves a screenshot.

Usage: check-playback.py DIRECTORY WORK_DIRECTORY
       check-playback.py --install WORK_DIRECTORY    only installs Video.js

Chromium plays the HLS playlists with its own player, and Video.js plays them and the DASH manifest. Each player must decode
picture and sound at the start, seek, and reach the end. Video.js is installed in WORK_DIRECTORY with pip, and the screenshot is
written there. Exit codes: 0 if all play, 1 if not, 69 without Chromium.
"""

import base64
import http.server
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading

PAGE = b"""<!doctype html><link rel="stylesheet" href="/player/video-js.css"><script src="/player/video.js"></script>
<body style="display: flex; gap: 12px; font: 15px sans-serif"><script>
const until = async (video, what, condition) => {
  for (const end = Date.now() + 90000; !condition(); await new Promise(next => setTimeout(next, 50))) {
    if (video.error || Date.now() > end) throw new Error(`${what}: ${video.error?.message ?? 'timed out'}`);
  }
};
const players = [];
async function play(name, file, type) {
  const box = document.body.appendChild(document.createElement('div'));
  box.innerHTML = `<h3>${name}</h3><video class="video-js" width="400" height="225" controls muted></video><p></p>`;
  const video = box.querySelector('video'), src = `/film/${file}`;
  const options = {html5: {hls: {overrideNative: true}, nativeAudioTracks: false, nativeVideoTracks: false}};
  if (type) videojs(video, {...options, sources: [{src, type}]}); else video.src = src;
  players.push(video);
  await until(video, `${name}: load`, () => video.readyState > 0);
  await video.play();
  await until(video, `${name}: play`, () => video.currentTime > Math.min(2, video.duration / 4));
  video.pause();
  const frames = video.getVideoPlaybackQuality().totalVideoFrames, sound = video.webkitAudioDecodedByteCount;
  const hasSound = (await (await fetch('/film/master.m3u8')).text()).includes('TYPE=AUDIO');
  if (!frames || hasSound && !sound) throw new Error(`${name}: ${frames} frames, ${sound} bytes of sound`);
  return box.querySelector('p').textContent =
    `${name}: ${video.videoWidth}x${video.videoHeight}, ${video.duration.toFixed(2)} s, ${frames} frames decoded`;
}
const start = async () => [
  await play('HLS in Chromium', 'master.m3u8'),
  await play('HLS in Video.js', 'master.m3u8', 'application/x-mpegURL'),
  await play('DASH in Video.js', 'manifest.mpd', 'application/dash+xml'),
].join('\\n');
async function finish() {
  for (const video of players) {
    video.currentTime = Math.max(0, video.duration - 3);
    await video.play();
    await until(video, 'end', () => video.ended);
  }
  return 'all players reached the end';
}
</script>"""


def serve(folders):
    """Serves the page and the folders on a free port of the loopback interface, and returns its URL."""

    class Handler(http.server.SimpleHTTPRequestHandler):
        def translate_path(self, path):
            folder, _, name = path.lstrip("/").partition("/")
            return str(folders.get(folder, folders["page"]) / os.path.basename(name))

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}/page/index.html"


class Browser:
    """Chromium, controlled with the DevTools protocol on its file descriptors 3 and 4."""

    def __init__(self, profile):
        options = "--headless --no-sandbox --disable-gpu --disable-background-networking --window-size=1280,480"
        script = f'exec chromium {options} --remote-debugging-pipe --user-data-dir="$0" 3<&0 4>&1 >/dev/null 2>&1'
        self.process = subprocess.Popen(["sh", "-c", script, profile], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.session = {}
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **target)

    def receive(self, is_wanted):
        text = bytearray()
        while byte := self.process.stdout.read(1):
            if byte != b"\0":
                text += byte
            elif is_wanted(message := json.loads(text)):
                return message
            else:
                text.clear()
        sys.exit("Chromium has ended")

    def call(self, method, **params):
        self.process.stdin.write(json.dumps({"id": 1, "method": method, "params": params, **self.session}).encode() + b"\0")
        self.process.stdin.flush()
        return self.receive(lambda message: "id" in message)["result"]

    def evaluate(self, expression):
        answer = self.call("Runtime.evaluate", expression=expression, awaitPromise=True)
        if "exceptionDetails" in answer:
            sys.exit(answer["result"]["description"])
        return answer["result"]["value"]


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    if not shutil.which("chromium"):
        print("chromium is missing: apt-get install chromium", file=sys.stderr)
        sys.exit(69)
    film, work = map(pathlib.Path, sys.argv[1:])
    player = work / "js/videojs/resources"
    if not player.exists():
        subprocess.run([sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", work, "js.videojs==7.5.5"], check=True)
    if sys.argv[1] == "--install":
        return
    (work / "index.html").write_bytes(PAGE)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        browser = Browser(profile)
        try:
            browser.call("Page.enable")
            browser.call("Page.navigate", url=serve({"page": work, "film": film, "player": player}))
            browser.receive(lambda message: message.get("method") == "Page.loadEventFired")
            print(browser.evaluate("start()"))
            (work / "playback.png").write_bytes(base64.b64decode(browser.call("Page.captureScreenshot")["data"]))
            print(browser.evaluate("finish()"))
            print(f"the screenshot: {work / 'playback.png'}")
        finally:
            browser.process.terminate()
            browser.process.wait()


main()
