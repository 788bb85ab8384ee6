"""Take the pictures of docs/guides/alibaba-console.md: alibaba_screenshots.py PATH_TO_TWINKEEP FOLDER."""

import sys

from rig import User, started

with started(sys.argv[1], ["software"], ["--quick-start"]) as (cluster, browser):
    terms = ["--qps", "2000", "--keys", "1000", "--expires", "365d"]
    cluster.cli("--as", "admin", "instance", "create", "payments", "--no-enable", *terms)
    cluster.call("SetRegion", "admin", region="cn-hangzhou")
    user = User(browser)
    user.sign_in(cluster.link())

    def save(name, height):
        user.page.set_viewport_size({"width": 1280, "height": height})
        user.page.screenshot(path=f"{sys.argv[2]}/console-{name}.png", caret="initial")

    user.open("instances?type=Software")
    save("instances", 430)
    user.follow("Enable")
    save("enable", 790)
    user.submit("Enable instance")
    user.open("instances/view?instance=payments")
    save("enabled", 535)
