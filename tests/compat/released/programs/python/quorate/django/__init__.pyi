"""A Django app with a backend for `django.tasks` and its backport `django-tasks`, and the command `quorate_worker`."""
