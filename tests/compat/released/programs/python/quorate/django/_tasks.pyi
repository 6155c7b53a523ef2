"""The framework of the project: the backport if that is an installed app, and otherwise `django.tasks`."""
from typing import TYPE_CHECKING
import django
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
__all__ = ['BaseTaskBackend', 'InvalidTask', 'Task', 'TaskContext', 'TaskError', 'TaskResult', 'TaskResultDoesNotExist', 'TaskResultStatus', 'normalize_json', 'signals', 'task_backends']
if TYPE_CHECKING or any((app.partition('.')[0] == 'django_tasks' for app in settings.INSTALLED_APPS)):
    from django_tasks import signals, task_backends
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
    from django_tasks.exceptions import InvalidTaskError as InvalidTask
    from django_tasks.exceptions import TaskResultDoesNotExist
    from django_tasks.utils import normalize_json
elif django.VERSION >= (6,):
    from django.tasks import signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
    from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
    from django.utils.json import normalize_json
else:
    raise ImproperlyConfigured("this version of Django has no tasks; install django-tasks, and add 'django_tasks' to INSTALLED_APPS")
