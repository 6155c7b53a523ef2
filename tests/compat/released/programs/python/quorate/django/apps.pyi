"""The app, through which Django finds the command."""
from django.apps import AppConfig

class QuorateConfig(AppConfig):
    name = 'quorate.django'
    label = 'quorate'
