"""The Django project of test_django.py."""
