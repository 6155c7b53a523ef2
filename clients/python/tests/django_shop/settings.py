"""Uses the backport if it is installed, and otherwise `django.tasks`."""

import json
import os
from importlib.util import find_spec

HAS_BACKPORT = find_spec("django_tasks") is not None
INSTALLED_APPS = ["quorate.django", *["django_tasks"] * HAS_BACKPORT]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ.get("SHOP_DATABASE", ":memory:")}}
QUEUES = ["default", "Large Files"]
TASKS = {"default": {"BACKEND": "quorate.django.backends.QuorateBackend", "QUEUES": QUEUES}}
TASKS["default"] |= json.loads(os.environ.get("SHOP_BACKEND", "{}"))
TIME_ZONE = "Asia/Tokyo"
USE_TZ = True
